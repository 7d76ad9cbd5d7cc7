//! How many seats a request takes: a list as many as it has to load, a write some more after it for those who watch
//! (apiserver/pkg/util/flowcontrol/request).

use std::time::Duration;

use api::features::{Features, Gate};

use crate::auth::Attributes;
use crate::cache::Collection;
use crate::transport::query::Query;

const BYTES_PER_SEAT: usize = 100_000;
/// What a list from the cache holds at once, at most: it is sent piece by piece.
const FROM_CACHE: usize = 1_000_000;
const MOST_FOR_LIST: usize = 100;
/// Without `SizeBasedListCostEstimate`.
const OBJECTS_PER_SEAT: usize = 100;
const MOST_BY_COUNT: usize = 10;
const MOST_FOR_WRITE: usize = 10;
/// What it costs about to tell one watch of a change: a tenth of what upstream reckons with, which has 10 watches for each seat.
pub const TELLING_ONE: Duration = Duration::from_micros(50);
const WATCHES_PER_SEAT: usize = 100;
const TELLING: Duration = TELLING_ONE.saturating_mul(WATCHES_PER_SEAT as u32);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Width {
    pub seats: usize,
    /// What is taken on when the request is done, and for how long.
    pub after: usize,
    pub lingers: Duration,
    /// How many are told of a write; `None`: it is none.
    pub watches: Option<usize>,
}

impl Width {
    pub const ONE: Self = Self { seats: 1, after: 0, lingers: Duration::ZERO, watches: None };

    /// `most`: the widest that the priority level takes.
    pub fn of(asked: &Attributes<'_>, query: &Query, collection: &Collection, most: usize, features: &Features) -> Self {
        let list = || Self { seats: of_list(asked, query, collection.size(), features).clamp(1, most.min(MOST_FOR_LIST)), ..Self::ONE };
        match asked.verb {
            "list" => list(),
            "watch" if is_told_all(query) && features.has(Gate::WatchList) => list(),
            "create" | "update" | "patch" | "delete" | "deletecollection" => {
                of_write(collection.watches(asked.namespace), most.min(MOST_FOR_WRITE))
            }
            _ => Self::ONE,
        }
    }
}

/// Whether a watch begins with what there is.
fn is_told_all(query: &Query) -> bool {
    query.flag("sendInitialEvents") || matches!(query.get("resourceVersion"), None | Some("" | "0"))
}

fn of_list(asked: &Attributes<'_>, query: &Query, (count, bytes): (usize, usize), features: &Features) -> usize {
    let has_pages = query.text("resourceVersion") != Some("0") || query.text("continue").is_some();
    let limit = query.text("limit").and_then(|limit| limit.parse::<usize>().ok());
    let limit = limit.filter(|limit| *limit > 0 && has_pages).unwrap_or(count).min(count);
    let version = query.text("resourceVersion").filter(|version| *version != "0");
    let is_page = query.text("continue").is_some() || (limit < count && version.is_some());
    let is_exact = is_page || query.text("resourceVersionMatch") == Some("Exact");
    let is_selected = !asked.field_selector.is_empty() || !asked.label_selector.is_empty();
    if asked.name.is_empty() && !features.has(Gate::SizeBasedListCostEstimate) {
        let objects = if is_exact { limit + if is_selected { count } else { limit } } else { count };
        return objects.div_ceil(OBJECTS_PER_SEAT).min(MOST_BY_COUNT);
    }
    let loaded = if !asked.name.is_empty() {
        1
    } else if is_exact && is_selected {
        limit.max(count / 2)
    } else {
        limit
    };
    let needed = loaded.saturating_mul(bytes.checked_div(count).unwrap_or(0));
    (if is_exact { needed } else { needed.min(FROM_CACHE) }).div_ceil(BYTES_PER_SEAT)
}

fn of_write(watches: usize, most: usize) -> Width {
    let told = Some(watches);
    if watches < WATCHES_PER_SEAT {
        return Width { watches: told, ..Width::ONE };
    }
    let work = watches.div_ceil(WATCHES_PER_SEAT);
    let after = work.clamp(1, most.max(1));
    Width { seats: 1, after, lingers: TELLING.mul_f64(work as f64 / after as f64), watches: told }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::UserInfo;

    #[test]
    fn lists_take_what_they_load() {
        let user = UserInfo::default();
        let check = |query: &str, selector: &str, size: (usize, usize), expected: usize| {
            let asked = Attributes { field_selector: selector, ..Attributes::of_path(&user, "list", "") };
            assert_eq!(of_list(&asked, &Query::parse(Some(query)), size, &Features::default()), expected, "{query} {selector} {size:?}");
        };
        check("", "", (0, 0), 0);
        check("", "", (100, 200_000), 2);
        check("", "", (30_000, 60_000_000), 10);
        check("limit=500", "", (30_000, 60_000_000), 10);
        check("limit=500&continue=x", "", (30_000, 60_000_000), 10);
        check("limit=5000&continue=x", "", (30_000, 60_000_000), 100);
        check("limit=500&continue=x", "spec.nodeName=a", (30_000, 60_000_000), 300);
        check("limit=50", "", (30_000, 60_000_000), 1);
        check("limit=50&resourceVersion=0", "", (30_000, 60_000_000), 10);
        let by_count = Features::default().with(Gate::SizeBasedListCostEstimate, false);
        assert_eq!(of_list(&Attributes::of_path(&user, "list", ""), &Query::default(), (300, 60_000_000), &by_count), 3);
    }

    #[test]
    fn writes_linger_for_those_who_watch() {
        let check = |watches, most, expected: (usize, u64)| {
            let width = of_write(watches, most);
            assert_eq!((width.after, width.lingers.as_millis() as u64), expected, "{watches} {most}");
        };
        check(99, 10, (0, 0));
        check(100, 10, (1, 5));
        check(950, 10, (10, 5));
        check(10_000, 10, (10, 50));
        check(10_000, 1, (1, 500));
    }
}
