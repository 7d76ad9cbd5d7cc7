//! One value, or one of each IP family, as flags such as `--service-cidr` take them: `10.96.0.0/12,fd00:96::/108`.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// What belongs to an IP family.
pub trait OfFamily {
    fn is_v6(&self) -> bool;
}

impl OfFamily for IpAddr {
    fn is_v6(&self) -> bool {
        self.is_ipv6()
    }
}

impl OfFamily for IpNet {
    fn is_v6(&self) -> bool {
        self.addr().is_ipv6()
    }
}

/// That of the usual family comes first. In files it is the text that was typed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    try_from = "String",
    into = "String",
    bound(deserialize = "T: FromStr + OfFamily, T::Err: fmt::Display", serialize = "T: Clone + fmt::Display")
)]
pub struct PerFamily<T>(Vec<T>);

impl<T> PerFamily<T> {
    pub fn first(&self) -> &T {
        &self.0[0]
    }

    pub fn iter(&self) -> std::slice::Iter<'_, T> {
        self.0.iter()
    }
}

impl<T: FromStr<Err: fmt::Display> + OfFamily> FromStr for PerFamily<T> {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = |part: &str| part.trim().parse::<T>().map_err(|error| format!("{part:?}: {error}"));
        let values = text.split(',').map(parse).collect::<Result<Vec<T>, _>>()?;
        match &values[..] {
            [_] => Ok(Self(values)),
            [one, two] if one.is_v6() != two.is_v6() => Ok(Self(values)),
            _ => Err("one value, or one of IPv4 and one of IPv6 with a comma between them".into()),
        }
    }
}

impl<T: FromStr<Err: fmt::Display> + OfFamily> TryFrom<String> for PerFamily<T> {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl<T: fmt::Display> From<PerFamily<T>> for String {
    fn from(values: PerFamily<T>) -> Self {
        values.to_string()
    }
}

impl<T: fmt::Display> fmt::Display for PerFamily<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, value) in self.0.iter().enumerate() {
            write!(f, "{}{value}", if index == 0 { "" } else { "," })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_of_each_family() {
        for text in ["10.96.0.0/12", "fd00:96::/108", "fd00:96::/108,10.96.0.0/12"] {
            let ranges: PerFamily<IpNet> = text.parse().unwrap();
            assert_eq!(ranges.to_string(), text);
            assert_eq!(serde_json::from_str::<PerFamily<IpNet>>(&serde_json::to_string(&ranges).unwrap()).unwrap(), ranges);
        }
        for text in ["", "x", "10.96.0.0/12,", "10.0.0.0/12,10.96.0.0/12", "10.0.0.0/8,fd00::/64,10.0.0.0/8"] {
            assert!(text.parse::<PerFamily<IpNet>>().is_err(), "{text}");
        }
    }
}
