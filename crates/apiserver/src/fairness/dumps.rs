//! `/debug/api_priority_and_fairness/`: levels, queues and requests as they are now (apiserver/pkg/util/flowcontrol/apf_controller_debug.go).

use std::time::Duration;

use jiff::Timestamp;

use super::level::Level;
use super::plan::Plan;
use super::present::Request;
use super::queues::GUESS;
use crate::pipeline::route;

const LEVELS: [&str; 10] = [
    "PriorityLevelName",
    "ActiveQueues",
    "IsIdle",
    "IsQuiescing",
    "WaitingRequests",
    "ExecutingRequests",
    "DispatchedRequests",
    "RejectedRequests",
    "TimedoutRequests",
    "CancelledRequests",
];
const QUEUES: [&str; 9] = [
    "PriorityLevelName",
    "Index",
    "PendingRequests",
    "ExecutingRequests",
    "SeatsInUse",
    "NextDispatchR",
    "InitialSeatsSum",
    "MaxSeatsSum",
    "TotalWorkSum",
];
/// With upstream's spelling: programs read it.
const REQUESTS: [&str; 10] = [
    "PriorityLevelName",
    "FlowSchemaName",
    "QueueIndex",
    "RequestIndexInQueue",
    "FlowDistingsher",
    "ArriveTime",
    "InitialSeats",
    "FinalSeats",
    "AdditionalLatency",
    "StartTime",
];
const DETAILS: [&str; 8] = ["UserName", "Verb", "APIPath", "Namespace", "Name", "APIVersion", "Resource", "SubResource"];

type Row = Vec<String>;

pub fn page(plan: &Plan, page: &str, has_details: bool) -> Option<String> {
    let (headers, rows): (Vec<&str>, Vec<Row>) = match page {
        "dump_priority_levels" => (LEVELS.to_vec(), plan.levels().map(of_level).collect()),
        "dump_queues" => (QUEUES.to_vec(), plan.levels().flat_map(of_queues).collect()),
        "dump_requests" if has_details => {
            (REQUESTS.into_iter().chain(DETAILS).collect(), plan.levels().flat_map(|level| of_requests(level, true)).collect())
        }
        "dump_requests" => (REQUESTS.to_vec(), plan.levels().flat_map(|level| of_requests(level, false)).collect()),
        _ => return None,
    };
    let headers = headers.into_iter().map(str::to_owned).collect();
    Some(align(std::iter::once(headers).chain(rows).collect()))
}

fn waiting(requests: &[Request]) -> impl Iterator<Item = &Request> {
    requests.iter().filter(|request| request.started.is_none())
}

fn present(level: &Level) -> Vec<Request> {
    level.present.lock().requests()
}

fn of_level(level: &Level) -> Row {
    let (requests, tally) = (present(level), level.present.lock().tally);
    let mut lines: Vec<_> = waiting(&requests).map(|request| request.line).collect();
    let waiting = lines.len();
    lines.sort_unstable();
    lines.dedup();
    let numbers = [(requests.len() - waiting) as u64, tally.dispatched, tally.rejected, tally.timed_out, tally.cancelled];
    let first = [level.name.clone(), lines.len().to_string(), requests.is_empty().to_string(), "false".into(), waiting.to_string()];
    first.into_iter().chain(numbers.iter().map(u64::to_string)).collect()
}

fn of_queues(level: &Level) -> Vec<Row> {
    let requests = present(level);
    let row = |line: u32| {
        let here: Vec<Request> = requests.iter().filter(|request| request.line == Some(line)).cloned().collect();
        let running = || here.iter().filter(|request| request.started.is_some());
        let waits = || waiting(&here).map(|request| request.width);
        let work = |request: &Request| {
            let width = request.width;
            width.seats as f64 * GUESS.as_secs_f64() + width.after as f64 * width.lingers.as_secs_f64()
        };
        vec![
            level.name.clone(),
            line.to_string(),
            waits().count().to_string(),
            running().count().to_string(),
            running().map(|request| request.width.seats).sum::<usize>().to_string(),
            seat_seconds(level.progress(line)),
            waits().map(|width| width.seats).sum::<usize>().to_string(),
            waits().map(|width| width.seats.max(width.after)).sum::<usize>().to_string(),
            seat_seconds(waiting(&here).map(work).sum()),
        ]
    };
    (0..level.lines()).map(row).collect()
}

fn of_requests(level: &Level, has_details: bool) -> Vec<Row> {
    let requests = present(level);
    let row = |at: usize| {
        let request: &Request = &requests[at];
        let place = match request.started {
            Some(_) => -1,
            None => waiting(&requests[..at]).filter(|before| before.line == request.line).count() as i64,
        };
        let mut row = vec![
            level.name.clone(),
            request.flow.name.clone(),
            request.line.map_or(-1, i64::from).to_string(),
            place.to_string(),
            request.texts()[0].to_owned(),
            request.arrived.to_string(),
            request.width.seats.to_string(),
            request.width.after.to_string(),
            go_duration(request.width.lingers),
            request.started.map_or_else(|| "0001-01-01T00:00:00Z".into(), |at: Timestamp| at.to_string()),
        ];
        if has_details {
            row.extend(details(request));
        }
        row
    };
    (0..requests.len()).map(row).collect()
}

fn details(request: &Request) -> [String; 8] {
    let [_, user, verb, whole] = request.texts().map(str::to_owned);
    let path = route::parse(&whole).unwrap_or_default();
    let api_version = if path.group.is_empty() { path.version } else { format!("{}/{}", path.group, path.version) };
    let (namespace, name, part) = (path.namespace, path.name, path.subresource);
    let [namespace, name, part] = [namespace, name, part].map(Option::unwrap_or_default);
    [user, verb, whole, namespace, name, api_version, path.resource, part]
}

fn seat_seconds(number: f64) -> String {
    format!("{number:.8}ss")
}

/// Only whole and half milliseconds come here.
fn go_duration(time: Duration) -> String {
    if time.is_zero() { "0s".into() } else { format!("{}ms", time.as_secs_f64() * 1000.0) }
}

/// Go's tabwriter with cells of 8 or more: each ends in a comma and at least one space.
fn align(rows: Vec<Row>) -> String {
    let columns = rows.first().map_or(0, Vec::len);
    let widths: Vec<usize> = (0..columns).map(|at| rows.iter().map(|row| row[at].chars().count() + 2).max().unwrap_or(0).max(8)).collect();
    let line = |row: Row| {
        let last = row.len() - 1;
        let cells = row.into_iter().zip(&widths).enumerate();
        let cells = cells.map(|(at, (cell, width))| if at == last { cell } else { format!("{:width$}", cell + ",") });
        cells.chain(std::iter::once("\n".into())).collect::<String>()
    };
    rows.into_iter().map(line).collect()
}
