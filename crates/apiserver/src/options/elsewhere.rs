//! `--etcd-servers-overrides`: resources whose objects are in an etcd of their own, most often events.

use api::core::v1::Service;
use api::networking::v1::IPAddress;
use kinds::{Kind, KindInfo};

use crate::cache::ROOT;

const FORMAT: &str =
    "--etcd-servers-overrides invalid, must be of format: group/resource#servers, where servers are URLs, semicolon separated";
/// Groups that stay in the store of `--etcd-servers` whatever is said: upstream serves them by other servers than the one that reads the flag.
const STAYING: &[&str] = &["apiextensions.k8s.io", "apiregistration.k8s.io"];

/// An etcd beside that of `--etcd-servers`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Elsewhere {
    pub servers: Vec<String>,
    /// What it holds: `/registry/events/`.
    pub prefixes: Vec<String>,
}

/// In the order of the flag, and the names in it for which nothing is kept.
pub fn read(flags: &[String]) -> Result<(Vec<Elsewhere>, Vec<&str>), String> {
    let overrides = flags.iter().map(|flag| parse(flag)).collect::<Result<Vec<_>, _>>()?;
    let mut held = vec![Vec::new(); overrides.len()];
    let stored = kinds::rows().iter().map(|row| row.info()).filter(|info| info.stored_as.is_none() && !info.storage_prefix.is_empty());
    for info in stored.filter(|info| !overrides.is_empty() && !STAYING.contains(&info.group)) {
        // Where a name comes twice, the last one counts.
        let Some(index) = names(info).iter().find_map(|name| overrides.iter().rposition(|(given, _)| given == name)) else { continue };
        if [Service::INFO, IPAddress::INFO].iter().any(|bound| bound.storage_prefix == info.storage_prefix) {
            return Err(format!(
                "--etcd-servers-overrides: {}/{} must be in the datastore of --etcd-servers: a Service is written in one transaction with its addresses",
                info.group, info.resource
            ));
        }
        held[index].push(format!("{ROOT}{}/", info.storage_prefix));
    }
    let (mut found, mut idle) = (Vec::<Elsewhere>::new(), Vec::new());
    for ((name, servers), prefixes) in overrides.into_iter().zip(held) {
        if prefixes.is_empty() {
            idle.push(name);
        } else if let Some(known) = found.iter_mut().find(|known| known.servers == servers) {
            known.prefixes.extend(prefixes);
        } else {
            found.push(Elsewhere { servers, prefixes });
        }
    }
    Ok((found, idle))
}

/// `GROUP/RESOURCE` and the servers, which are the same in any order.
fn parse(flag: &str) -> Result<(&str, Vec<String>), String> {
    let parts: Vec<&str> = flag.split('#').collect();
    let [name, servers] = parts[..] else { return Err(FORMAT.into()) };
    let mut servers: Vec<String> = servers.split(';').map(str::to_owned).collect();
    if name.split('/').count() != 2 || servers.iter().any(String::is_empty) {
        return Err(FORMAT.into());
    }
    servers.sort();
    Ok((name, servers))
}

/// What a stored kind may be called; an earlier name counts more. Events have one of each of their groups.
fn names(stored: &KindInfo) -> Vec<String> {
    let place = Some((stored.group, stored.version, stored.resource));
    let others = kinds::rows().iter().map(|row| row.info()).filter(|info| info.stored_as == place);
    let own = std::iter::once(stored).chain(others).map(|info| format!("{}/{}", info.group, info.resource));
    own.chain([format!("{}/*", stored.group)]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(flags: &[&str]) -> Result<Vec<(String, String)>, String> {
        let flags: Vec<String> = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let (found, _) = read(&flags)?;
        Ok(found.into_iter().map(|place| (place.servers.join(";"), place.prefixes.join(";"))).collect())
    }

    #[test]
    fn resources_find_their_servers() {
        let check = |flags: &[&str], expected: &[(&str, &str)]| {
            let expected: Vec<_> = expected.iter().map(|(servers, held)| ((*servers).to_owned(), (*held).to_owned())).collect();
            assert_eq!(found(flags).unwrap(), expected, "{flags:?}");
        };
        check(&[], &[]);
        check(&["/events#http://b;http://a"], &[("http://a;http://b", "/registry/events/")]);
        check(&["events.k8s.io/events#http://a"], &[("http://a", "/registry/events/")]);
        check(&["/events#http://a", "events.k8s.io/events#http://b"], &[("http://a", "/registry/events/")]);
        check(&["/events#http://a", "/events#http://b"], &[("http://b", "/registry/events/")]);
        let pods = "/registry/events/;/registry/pods/";
        check(
            &["/events#http://b;http://a", "coordination.k8s.io/leases#http://c", "/pods#http://a;http://b"],
            &[("http://a;http://b", pods), ("http://c", "/registry/leases/")],
        );
        let of_apps = "/registry/controllerrevisions/;/registry/daemonsets/;/registry/replicasets/;/registry/statefulsets/";
        check(&["apps/deployments#http://a", "apps/*#http://b"], &[("http://a", "/registry/deployments/"), ("http://b", of_apps)]);
    }

    #[test]
    fn what_cannot_be_elsewhere() {
        for flag in ["/events/http://a", "events#http://a", "/events#", "/events#http://a;", "a/b/c#http://a", "/events#http://a#b"] {
            assert_eq!(found(&[flag]), Err(FORMAT.into()), "{flag}");
        }
        for (flag, name) in [("/services#http://a", "/services"), ("networking.k8s.io/*#http://a", "networking.k8s.io/ipaddresses")] {
            let refused = found(&[flag]).unwrap_err();
            assert!(refused.contains(&format!(" {name} must be in the datastore of --etcd-servers")), "{refused}");
        }
        let flags = ["apiextensions.k8s.io/customresourcedefinitions", "example.com/things", "authentication.k8s.io/tokenreviews"];
        let flags = flags.map(|name| format!("{name}#http://a"));
        let (places, idle) = read(&flags).unwrap();
        assert_eq!((places, idle.len()), (Vec::new(), 3));
    }
}
