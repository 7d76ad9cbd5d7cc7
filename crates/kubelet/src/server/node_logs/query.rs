//! Parses and validates a node log query (KEP-2258).

use jiff::Timestamp;

const MAX_SERVICES: usize = 4;
const MAX_SERVICE_BYTES: usize = 256;
const MAX_TAIL_LINES: i64 = 100_000;

#[derive(Debug, PartialEq, Eq)]
pub enum Query {
    /// A path relative to /var/log.
    File(String),
    /// `filters` are journalctl flags, each joined with its value so that no value can become a flag.
    Services { names: Vec<String>, filters: Vec<String> },
}

impl Query {
    /// `None` if the parameters contain no query.
    pub fn parse(parameters: &[(String, String)]) -> Result<Option<Self>, String> {
        let filters = filters(parameters)?;
        let names: Vec<String> = parameters.iter().filter(|(key, _)| key == "query").map(|(_, value)| value.clone()).collect();
        match names.as_slice() {
            [] if filters.is_empty() => Ok(None),
            [] => Err("query: required with the other parameters".into()),
            [file] if file.contains('/') && filters.is_empty() => Ok(Some(Self::File(file.trim_start_matches('/').into()))),
            _ if names.iter().any(|name| name.contains('/')) => Err("query: a file cannot be combined with other parameters".into()),
            _ if names.len() > MAX_SERVICES => Err(format!("query: must have at most {MAX_SERVICES} services")),
            _ => match names.iter().find(|name| !is_service_name(name)) {
                Some(name) => Err(format!("query: {name:?} is not a service name")),
                None => Ok(Some(Self::Services { names, filters })),
            },
        }
    }
}

fn is_service_name(name: &str) -> bool {
    (1..=MAX_SERVICE_BYTES).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:@".contains(&byte))
}

fn filters(parameters: &[(String, String)]) -> Result<Vec<String>, String> {
    let (mut flags, mut since, mut until) = (Vec::new(), i64::MIN, i64::MAX);
    for (key, value) in parameters.iter().filter(|(_, value)| !value.is_empty()) {
        let invalid = |rule: &str| format!("{key}: Invalid value: {value:?}: must be {rule}");
        let time = || value.parse().map(Timestamp::as_second).map_err(|_| invalid("an RFC 3339 time"));
        match (key.as_str(), value.parse::<i64>()) {
            ("sinceTime", _) => {
                since = time()?;
                flags.push(format!("--since=@{since}"));
            }
            ("untilTime", _) => {
                until = time()?;
                flags.push(format!("--until=@{until}"));
            }
            ("boot", Ok(boot @ ..=0)) => flags.push(format!("--boot={boot}")),
            ("boot", _) => return Err(invalid("0 or a negative integer")),
            ("tailLines", Ok(lines @ 0..=MAX_TAIL_LINES)) => flags.push(format!("--lines={lines}")),
            ("tailLines", _) => return Err(invalid(&format!("between 0 and {MAX_TAIL_LINES}"))),
            ("pattern", _) if value.contains('\0') || regex::Regex::new(value).is_err() => return Err(invalid("a regular expression")),
            ("pattern", _) => flags.push(format!("--grep={value}")),
            _ => {}
        }
    }
    if since > until { Err("untilTime: must be after sinceTime".into()) } else { Ok(flags) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Option<Query>, String> {
        Query::parse(&crate::server::routes::parse_query(text))
    }

    #[test]
    fn parameters_become_flags() {
        assert_eq!(parse("timeout=32s"), Ok(None));
        assert_eq!(parse("query=/apt/history.log"), Ok(Some(Query::File("apt/history.log".into()))));
        let query = parse("query=a&query=b@1&boot=-1&tailLines=3&pattern=--root+/&sinceTime=1970-01-01T01:01:00%2B01:00");
        let filters = ["--boot=-1", "--lines=3", "--grep=--root /", "--since=@60"].map(String::from).into();
        assert_eq!(query, Ok(Some(Query::Services { names: vec!["a".into(), "b@1".into()], filters })));
    }

    #[test]
    fn errors_name_the_parameter() {
        for (query, parameter) in [
            ("query", "query"),
            ("boot=0", "query"),
            ("query=*", "query"),
            ("query=/a&query=b", "query"),
            ("query=/a&tailLines=1", "query"),
            ("query=a&query=b&query=c&query=d&query=e", "query"),
            ("query=a&boot=1", "boot"),
            ("query=a&tailLines=100001", "tailLines"),
            ("query=a&pattern=(", "pattern"),
            ("query=a&sinceTime=today", "sinceTime"),
            ("query=a&sinceTime=2026-01-02T00:00:00Z&untilTime=2026-01-01T00:00:00Z", "untilTime"),
        ] {
            assert!(parse(query).unwrap_err().starts_with(parameter), "{query}");
        }
    }
}
