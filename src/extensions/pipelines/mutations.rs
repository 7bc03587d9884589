//! Randomly corrupted input for the tests of this crate's parsers. The seed is fixed, so runs
//! repeat.

use purlin_base::env::rng::Seeded;

/// `count` copies of `samples`, each with up to three bytes changed, inserted or removed.
pub(super) fn of<'a>(samples: &'a [&str], count: usize) -> impl Iterator<Item = Vec<u8>> + 'a {
    let mut rng = Seeded::new(30);
    let mut below = move |bound: usize| rng.below(bound as u64) as usize;
    samples.iter().cycle().take(count).map(move |sample| {
        let mut data = sample.as_bytes().to_vec();
        for _ in 0..=below(3) {
            let at = below(data.len());
            let nearby = data[below(data.len())];
            match below(4) {
                0 => data[at] = below(256) as u8,
                1 => data[at] = nearby,
                2 => data.insert(at, nearby),
                _ => drop(data.remove(at)),
            }
        }
        data
    })
}
