//! Parses `max.connections.per.ip.overrides`, a list of `ADDRESS:COUNT` connection limits.

use super::entries;
use core::net::IpAddr;

/// The limit that `list` gives an address. The last entry for it counts, as on Kafka.
pub fn find(list: &str, address: IpAddr) -> Option<usize> {
    let parsed = entries(list).filter_map(|entry| parse(entry).ok());
    parsed.filter(|(listed, _)| *listed == address.to_canonical()).last().map(|(_, limit)| limit)
}

/// Describes the first invalid entry, which [`find`] skips. Such an entry does not stop a node from
/// starting, because Kafka accepts host names and earlier releases ignored the setting.
pub fn problem(list: &str) -> Option<String> {
    entries(list).find_map(|entry| Some(format!("{entry:?}: {}", parse(entry).err()?)))
}

fn parse(entry: &str) -> Result<(IpAddr, usize), &'static str> {
    const FORM: &str = "write each entry as ADDRESS:COUNT, with an IP address";
    let (address, count) = entry.rsplit_once(':').ok_or(FORM)?;
    let address: IpAddr = address.trim().trim_matches(['[', ']']).parse().map_err(|_| FORM)?;
    match count.trim().parse().map_err(|_| FORM)? {
        // A limit of 0 is refused, because an operator must always be able to connect, to undo the
        // setting.
        0 => Err("the least count is 1; to keep an address out, deny its host in an ACL"),
        count => Ok((address.to_canonical(), count)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_found_however_it_is_written_and_other_entries_are_explained() {
        let list = "10.0.0.7:200, [::1]:50,::2:3,gateway:9,10.0.0.8:0,10.0.0.7:5";
        for (address, limit) in [
            ("::ffff:10.0.0.7", Some(5)),
            ("::1", Some(50)),
            ("::2", Some(3)),
            ("10.0.0.8", None),
            ("10.0.0.9", None),
        ] {
            assert_eq!(find(list, address.parse().expect("an address")), limit, "{address}");
        }
        assert!(problem(list).is_some_and(|text| text.starts_with("\"gateway:9\": write")));
        assert!(problem("10.0.0.8:0").is_some_and(|text| text.contains("ACL")));
        assert_eq!([problem(""), problem("10.0.0.7:200, [::1]:50")], [None, None]);
    }
}
