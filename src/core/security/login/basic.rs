//! HTTP Basic logins against the SCRAM users.

use super::{GuessLimiter, verify_password};
use crate::access::{Rules, ScramMechanism, audit};
use crate::limits::trust::ADMIN_LOGIN_WAIT_MS_MAX;
use crate::random;
use crate::tls::Secret;
use crate::trust::{AdminLogin, mac};
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::metrics;
use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// The longest `Authorization` header that is accepted.
const ADMIN_AUTHORIZATION_BYTES_MAX: usize = 8 * 1024;
/// The most password checks that run at once on one HTTP port.
const CONCURRENT_PASSWORD_CHECKS_MAX: usize = 2;
/// How long the result of a password check is cached.
const ADMIN_LOGIN_CACHE_MS: u64 = 60_000;
/// The most login attempts in each of the two caches, of verified and of refused attempts.
const ADMIN_LOGINS_CACHED_MAX: usize = 256;

/// The name of this kind of login in metrics and in the audit log.
const MECHANISM: &str = "basic";

/// The logins of one HTTP port.
pub struct BasicLogins {
    /// The port's name in the audit log.
    listener: &'static str,
    /// Throttles the addresses whose logins have failed too often.
    guesses: GuessLimiter,
    /// Limits the password checks that run at once.
    check_permits: Arc<Semaphore>,
    /// The key of the attempts' hashes. It is lazy, because seeding the generator slows the start
    /// of a node that has no logins.
    cache_key: LazyLock<[u8; 32]>,
    /// The attempts that succeeded recently. Repeating one needs no password check.
    verified: RecentAttempts,
    /// The attempts that failed recently. Repeating one does not count as a new guess. A client
    /// that keeps sending an outdated password therefore does not get other clients at its address
    /// throttled.
    refused: RecentAttempts,
}

/// A keyed hash of a name, a password and the user's stored keys.
type AttemptHash = [u8; 32];

/// Recent attempts with their times, oldest first.
#[derive(Default)]
struct RecentAttempts(Mutex<VecDeque<(AttemptHash, Instant)>>);

impl RecentAttempts {
    fn contains(&self, attempt: &AttemptHash) -> bool {
        let mut attempts = self.0.lock();
        attempts.retain(|(_, at)| at.elapsed() < Duration::from_millis(ADMIN_LOGIN_CACHE_MS));
        attempts.iter().any(|(known, _)| known == attempt)
    }

    fn insert(&self, attempt: AttemptHash) {
        let mut attempts = self.0.lock();
        if attempts.len() >= ADMIN_LOGINS_CACHED_MAX {
            attempts.pop_front();
        }
        attempts.push_back((attempt, Instant::now()));
    }
}

impl std::fmt::Debug for BasicLogins {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("BasicLogins").field(&self.listener).finish()
    }
}

/// Why a login was refused.
#[derive(Debug, Clone, Copy)]
pub enum BasicRefusal {
    /// The header is malformed, or the user name or password is wrong.
    Wrong,
    /// Too many logins from this address have failed.
    Throttled,
    /// The login timed out while it waited for other password checks.
    Busy,
}

impl BasicLogins {
    pub fn new(listener: &'static str) -> Self {
        Self {
            listener,
            guesses: GuessLimiter::new(0),
            check_permits: Arc::new(Semaphore::new(CONCURRENT_PASSWORD_CHECKS_MAX)),
            cache_key: LazyLock::new(random),
            verified: RecentAttempts::default(),
            refused: RecentAttempts::default(),
        }
    }

    /// Checks the value of an `Authorization` header, and audits a failure.
    pub async fn check(
        &self,
        ip: IpAddr,
        rules: &Rules,
        value: &[u8],
    ) -> Result<AdminLogin, BasicRefusal> {
        let login = Some(value).filter(|value| value.len() <= ADMIN_AUTHORIZATION_BYTES_MAX);
        let Some(login) = login.and_then(AdminLogin::parse) else {
            self.check_throttle(ip, "")?;
            return Err(self.count_guess_and_refuse(ip, None, "malformed"));
        };
        let attempt = self.hash_attempt(rules, &login);
        if self.refused.contains(&attempt) {
            return Err(self.refuse(ip, Some(&login.user), "bad_credentials"));
        }
        // The throttle comes before the cache, which would otherwise confirm guesses at any rate.
        self.check_throttle(ip, &login.user)?;
        if !self.verified.contains(&attempt) {
            self.verify(ip, rules, &login, attempt).await?;
        }
        self.guesses.succeeded(ip, &login.user);
        Ok(login)
    }

    /// Refuses the login if the throttle allows no further attempt now.
    fn check_throttle(&self, ip: IpAddr, user: &str) -> Result<(), BasicRefusal> {
        if self.guesses.admit(ip, user) {
            return Ok(());
        }
        metrics::authentication_failed(MECHANISM, "throttled");
        Err(BasicRefusal::Throttled)
    }

    /// Counts a failed guess towards the throttle, and then does what `refuse` does.
    fn count_guess_and_refuse(
        &self,
        ip: IpAddr,
        user: Option<&str>,
        reason: &'static str,
    ) -> BasicRefusal {
        self.guesses.failed(ip, user.unwrap_or_default());
        self.refuse(ip, user, reason)
    }

    /// Records a refused login in the metrics and the audit log, but not in the throttle.
    fn refuse(&self, ip: IpAddr, user: Option<&str>, reason: &'static str) -> BasicRefusal {
        metrics::authentication_failed(MECHANISM, reason);
        audit::login_failed(ip, self.listener, MECHANISM, user, reason);
        BasicRefusal::Wrong
    }

    /// Hashes a login together with the user's stored keys. The hash changes when the password is
    /// changed or the user is deleted, so the cached results then no longer match.
    fn hash_attempt(&self, rules: &Rules, login: &AdminLogin) -> AttemptHash {
        let stored = ScramMechanism::ALL.map(|mechanism| rules.credential(&login.user, mechanism));
        let mut parts = vec![login.user.as_bytes(), login.password.expose().as_bytes()];
        parts.extend(stored.iter().flatten().map(|credential| &credential.stored_key[..]));
        mac(&*self.cache_key, &parts)
    }

    /// Checks the password on a blocking thread, and caches the result.
    async fn verify(
        &self,
        ip: IpAddr,
        rules: &Rules,
        login: &AdminLogin,
        attempt: AttemptHash,
    ) -> Result<(), BasicRefusal> {
        let wait = Duration::from_millis(ADMIN_LOGIN_WAIT_MS_MAX);
        let permit = timeout(wait, Arc::clone(&self.check_permits).acquire_owned()).await;
        let permit = permit.ok().and_then(Result::ok).ok_or(BasicRefusal::Busy)?;
        // The throttle is checked again, because other logins from this address may have failed
        // during the wait.
        self.check_throttle(ip, &login.user)?;
        let rules = rules.clone();
        let AdminLogin { user, password } = login.clone();
        let verification = spawn::blocking("HTTP login", move || {
            let _permit = permit;
            verify_password(&rules, &user, Secret::expose(&password))
        });
        if verification.await != Some(true) {
            self.refused.insert(attempt);
            return Err(self.count_guess_and_refuse(ip, Some(&login.user), "bad_credentials"));
        }
        self.verified.insert(attempt);
        Ok(())
    }
}
