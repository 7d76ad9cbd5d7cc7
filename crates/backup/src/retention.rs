//! Decides which backups have expired. Pure. A name proves nothing, because a copy of a host has the same one: only recorded backups are deleted.

use serde::{Deserialize, Serialize};

use crate::catalog::{Entry, Trigger};

/// How much a backup has of the volumes that it should have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Coverage {
    NoVolumes,
    Partial,
    Complete,
}

/// A backup that this host has written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owned {
    pub location: String,
    pub bytes: u64,
    pub coverage: Coverage,
}

impl Owned {
    /// With another size, the backup was truncated or overwritten.
    pub fn is(&self, entry: &Entry) -> bool {
        self.location == entry.location && self.bytes == entry.bytes
    }
}

/// The backups in `listed` that `latest` makes obsolete. `owned` is in the order of writing, so the clock plays no part. Beyond the newest
/// `retention`, a backup stays while it has more of the volumes than every newer one.
pub fn expired<'a>(owned: &[Owned], listed: &'a [Entry], latest: &Entry, retention: usize) -> Vec<&'a Entry> {
    let is_in_series = |entry: &Entry| entry.name.trigger == latest.name.trigger && entry.name.origin == latest.name.origin;
    let intact = owned.iter().rev().filter_map(|own| Some((own, listed.iter().find(|entry| own.is(entry) && is_in_series(entry))?)));
    let (mut best, mut expired) = (Coverage::NoVolumes, Vec::new());
    for (newer, (own, entry)) in intact.skip_while(|(own, _)| !own.is(latest)).enumerate() {
        if newer >= retention.max(1) && own.coverage <= best && entry.name.trigger != Trigger::Manual {
            expired.push(entry);
        }
        best = best.max(own.coverage);
    }
    expired
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::Name;

    /// One letter per backup, oldest first: Complete, Partial, No volumes, Truncated, Gone, Foreign, Manual, of anOther cluster.
    fn kept(series: &str) -> String {
        let (mut owned, mut all) = (Vec::new(), Vec::new());
        for (index, letter) in (0..).zip(series.chars()) {
            let trigger = if letter == 'M' { Trigger::Manual } else { Trigger::Scheduled };
            // The clock runs backwards.
            let created = jiff::Timestamp::from_second(100 - index).unwrap();
            let name = Name { trigger, origin: (letter == 'O').to_string(), created, encrypted: false };
            let coverage = match letter {
                'P' => Coverage::Partial,
                'N' => Coverage::NoVolumes,
                _ => Coverage::Complete,
            };
            owned.extend((letter != 'F').then(|| Owned { location: name.to_string(), bytes: 1, coverage }));
            all.push((letter, Entry { location: name.to_string(), name, bytes: (letter != 'T').into() }));
        }
        let listed: Vec<_> = all.iter().filter(|(letter, _)| *letter != 'G').map(|(_, entry)| entry.clone()).collect();
        let expired = expired(&owned, &listed, &all.last().unwrap().1, 2);
        all.iter().map(|(letter, entry)| if expired.iter().any(|gone| gone.name == entry.name) { '-' } else { *letter }).collect()
    }

    #[test]
    fn only_own_intact_backups_expire_or_count() {
        for (series, expected) in [("CCCC", "--CC"), ("FOMCCFC", "FOM-CFC"), ("CCTGC", "-CTGC"), ("CCPPNNN", "-C-P-NN"), ("CPNCC", "---CC")]
        {
            assert_eq!(kept(series), expected);
        }
        for series in ["CCCG", "CCCT", "CCCF", "MMM"] {
            assert_eq!(kept(series), series);
        }
    }
}
