//! The unused tickets that one node has issued. A ticket is a credential that fits in a URL and
//! allows one HTTP read. Its *grant* is the serialized description of the caller's login and of the
//! read that the ticket allows.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use bytes::Bytes;
use purlin_security::access::Principal;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

pub(super) const LIFETIME: Duration = Duration::from_secs(30);

/// The memory for the tickets of all users. One user's tickets may take up to half of the part that
/// other users' tickets do not occupy.
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// The approximate memory that a ticket takes beside its grant.
const ENTRY_BYTES: usize = 192;

/// The random part of a ticket, which its bearer must present.
pub(super) type Secret = [u8; 16];

struct Entry {
    secret: Secret,
    issued: Instant,
    owner: Principal,
    grant: Bytes,
}

#[derive(Default)]
pub(super) struct TicketStore {
    /// The tickets by number, which is the order of issue.
    entries: BTreeMap<u64, Entry>,
    /// The number of the ticket that was issued last.
    last_number: u64,
    /// The memory that all tickets take.
    bytes: usize,
    bytes_by_owner: BTreeMap<Principal, usize>,
}

impl TicketStore {
    /// Stores a ticket, and returns its number. If the owner has no room left, the error is the
    /// time until its oldest ticket expires.
    pub(super) fn issue(
        &mut self,
        now: Instant,
        owner: &Principal,
        secret: Secret,
        grant: Bytes,
    ) -> Result<u64, Duration> {
        self.expire(now);
        let owner_bytes = self.bytes_by_owner.get(owner).copied().unwrap_or(0);
        let bytes = ENTRY_BYTES + grant.len();
        if owner_bytes + bytes > (BYTES_MAX - (self.bytes - owner_bytes)) / 2 {
            let oldest = self.entries.values().find(|entry| entry.owner == *owner);
            return Err(oldest.map_or(LIFETIME, |entry| entry.issued + LIFETIME - now));
        }
        self.bytes += bytes;
        self.bytes_by_owner.insert(owner.clone(), owner_bytes + bytes);
        self.last_number += 1;
        self.entries
            .insert(self.last_number, Entry { secret, issued: now, owner: owner.clone(), grant });
        Ok(self.last_number)
    }

    /// Spends a ticket, and returns its grant. A wrong secret spends nothing.
    pub(super) fn redeem(&mut self, now: Instant, number: u64, secret: &Secret) -> Option<Bytes> {
        self.expire(now);
        verify_slices_are_equal(&self.entries.get(&number)?.secret, secret).ok()?;
        self.remove(number)
    }

    fn expire(&mut self, now: Instant) {
        while let Some((&number, entry)) = self.entries.first_key_value()
            && now >= entry.issued + LIFETIME
        {
            self.remove(number);
        }
    }

    fn remove(&mut self, number: u64) -> Option<Bytes> {
        let Entry { owner, grant, .. } = self.entries.remove(&number)?;
        let bytes = ENTRY_BYTES + grant.len();
        self.bytes -= bytes;
        let left = self.bytes_by_owner.remove(&owner)? - bytes;
        self.bytes_by_owner.extend((left > 0).then_some((owner, left)));
        Some(grant)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: Secret = [7; 16];
    const GRANT: Bytes = Bytes::from_static(&[1; 150]);
    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_ticket_works_once_with_its_secret_and_within_its_lifetime() {
        let mut book = TicketStore::default();
        let now = Instant::now();
        let ann = Principal::user("ann");
        let [first, second] = [(); 2].map(|()| book.issue(now, &ann, SECRET, GRANT).expect("room"));
        let last = now + LIFETIME.saturating_sub(SECOND);
        assert_eq!(book.redeem(last, first, &[8; 16]), None);
        assert_eq!(book.redeem(last, first, &SECRET), Some(GRANT));
        assert_eq!(book.redeem(last, first, &SECRET), None);
        assert_eq!(book.redeem(last + SECOND, second, &SECRET), None);
        assert_eq!((book.bytes, book.bytes_by_owner.len()), (0, 0));
    }

    #[test]
    fn a_user_with_too_many_leaves_room_for_others_and_learns_when_to_retry() {
        let mut book = TicketStore::default();
        let now = Instant::now();
        let ann = Principal::user("ann");
        let bob = Principal::user("bob");
        let count = (0..).take_while(|_| book.issue(now, &ann, SECRET, GRANT).is_ok()).count();
        assert!(count > 5_000 && book.bytes <= BYTES_MAX / 2);
        let wait = book.issue(now + SECOND, &ann, SECRET, GRANT).expect_err("full");
        assert_eq!(wait + SECOND, LIFETIME);
        assert!(book.issue(now + SECOND, &bob, SECRET, GRANT).is_ok());
        assert!(book.issue(now + LIFETIME, &ann, SECRET, GRANT).is_ok());
    }
}
