//! Addresses and node ports of Services (upstream: registry/core/service/storage/{alloc,storage}.go). Their families are settled in `families`.

use std::net::IpAddr;
use std::sync::Arc;

use api::core::v1::{Service, ServicePort, ServiceSpec};
use api::{FieldErrors, Path, StatusError};

use super::claims::{self, Claims};
use super::families::{self, HEADLESS};
use super::pool::{Pool, Refused};
use super::ranges::Ranges;
use crate::cache::{Entry, Objects};

pub struct Services {
    addresses: Ranges,
    ports_text: String,
    ports: Pool,
}

/// What a write took, and what it gives up once it is stored.
#[must_use]
pub struct Taken {
    services: Arc<Services>,
    addresses: Vec<IpAddr>,
    ports: Vec<u32>,
    given_up: Numbers,
    pub claims: Claims,
    is_committed: bool,
}

impl Taken {
    pub fn commit(mut self) {
        self.is_committed = true;
        self.services.give_back(&self.given_up);
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        if !self.is_committed {
            self.addresses.iter().for_each(|n| self.services.addresses.give_back(*n));
            self.ports.iter().for_each(|n| self.services.ports.give_back((*n).into()));
        }
    }
}

/// What a Service holds.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Numbers {
    pub addresses: Vec<IpAddr>,
    pub ports: Vec<u32>,
}

impl Numbers {
    pub fn of(service: &Service) -> Self {
        let Some(spec) = &service.spec else { return Self::default() };
        if kind(spec) == "ExternalName" {
            return Self::default();
        }
        let mut ips: Vec<&str> = spec.cluster_ips.iter().flatten().map(String::as_str).collect();
        if ips.is_empty() {
            ips.extend(spec.cluster_ip.as_deref());
        }
        let ports = spec.ports.iter().flatten().filter_map(|p| p.node_port).chain(spec.health_check_node_port);
        let mut ports: Vec<u32> = ports.filter_map(|p| u32::try_from(p).ok()).filter(|p| *p > 0).collect();
        ports.sort_unstable();
        ports.dedup();
        Self { addresses: ips.into_iter().filter_map(|ip| ip.parse().ok()).collect(), ports }
    }
}

fn kind(spec: &ServiceSpec) -> &str {
    spec.type_.as_deref().unwrap_or("ClusterIP")
}

fn needs_node_ports(spec: &ServiceSpec) -> bool {
    match kind(spec) {
        "NodePort" => true,
        "LoadBalancer" => spec.allocate_load_balancer_node_ports != Some(false),
        _ => false,
    }
}

fn needs_health_port(spec: &ServiceSpec) -> bool {
    kind(spec) == "LoadBalancer" && spec.external_traffic_policy.as_deref() == Some("Local")
}

impl Services {
    /// `ranges`: `10.96.0.0/12` or one of each family; `ports`: `30000-32767`.
    pub fn new(ranges: &str, ports: &str) -> Result<Self, String> {
        let bad = || format!("--service-node-port-range: {ports:?} is not a range such as 30000-32767");
        let (low, high) = ports.split_once('-').ok_or_else(bad)?;
        let (low, high): (u16, u16) = (low.trim().parse().map_err(|_| bad())?, high.trim().parse().map_err(|_| bad())?);
        if low == 0 || low >= high {
            return Err(bad());
        }
        let size = u32::from(high - low) + 1;
        let port_band = if size < 16 { 0 } else { (size / 32).clamp(16, 128) };
        Ok(Self {
            addresses: Ranges::new(ranges)?,
            ports_text: format!("{low}-{high}"),
            ports: Pool::new(low.into(), high.into(), port_band),
        })
    }

    pub fn learn(&self, objects: &Objects) {
        // Most Services hold only their cluster IP, which the cache knows without decoding them.
        let is_single_stack = self.addresses.families().len() == 1;
        let numbers = |entry: &Arc<Entry>| match entry.field("spec.clusterIP").and_then(|ip| ip.parse().ok()) {
            Some(ip) if is_single_stack && entry.field("spec.type") == Some("ClusterIP") => {
                Some(Numbers { addresses: vec![ip], ports: Vec::new() })
            }
            _ => objects.decode_entry(entry).as_ref().map(Numbers::of),
        };
        let held: Vec<Numbers> = objects.entries::<Service>(None, |_| true).iter().filter_map(numbers).collect();
        let addresses = held.iter().flat_map(|n| n.addresses.iter().copied()).chain(claims::addresses(objects));
        self.addresses.rebuild(&addresses.collect::<Vec<_>>());
        self.ports.rebuild(held.iter().flat_map(|n| n.ports.iter().copied().map(u128::from)));
    }

    /// Before addresses are given out: ranges come and go with the ServiceCIDRs.
    pub fn follow(&self, objects: &Objects) {
        self.addresses.follow(objects, || claims::addresses(objects));
    }

    pub fn released(&self, service: &Service) {
        self.give_back(&Numbers::of(service));
    }

    fn give_back(&self, numbers: &Numbers) {
        numbers.addresses.iter().for_each(|n| self.addresses.give_back(*n));
        numbers.ports.iter().for_each(|n| self.ports.give_back((*n).into()));
    }

    /// Fills in what the service needs and does not have; what an update keeps, the row's hook has kept already. A dry run takes and gives back at once.
    pub fn reserve(self: &Arc<Self>, new: &mut Service, old: Option<&Service>, dry_run: bool) -> Result<Option<Taken>, StatusError> {
        let mut taken = Taken {
            services: self.clone(),
            addresses: Vec::new(),
            ports: Vec::new(),
            given_up: Numbers::default(),
            claims: Claims::default(),
            is_committed: false,
        };
        let held = old.map(Numbers::of).unwrap_or_default();
        let mut errors = FieldErrors::default();
        let name = new.metadata.name.clone().unwrap_or_default();
        let spec = new.spec.get_or_insert_default();
        if kind(spec) != "ExternalName" {
            families::settle(spec, old.and_then(|old| old.spec.as_ref()), self.addresses.families(), &mut errors);
            if errors.is_empty() {
                self.cluster_ips(spec, &held, &mut taken, &mut errors);
            }
            self.node_ports(spec, old.is_none(), &held, &mut taken, &mut errors);
        }
        if !errors.is_empty() {
            return Err(StatusError::invalid("", "Service", &name, &errors));
        }
        let keeps = Numbers::of(new);
        taken.given_up.addresses = held.addresses.into_iter().filter(|n| !keeps.addresses.contains(n)).collect();
        taken.given_up.ports = held.ports.into_iter().filter(|n| !keeps.ports.contains(n)).collect();
        let numbers = Numbers { addresses: taken.addresses.clone(), ports: taken.ports.clone() };
        taken.claims = Claims::new(new, &numbers, &taken.given_up);
        Ok((!dry_run).then_some(taken))
    }

    /// An address of each of the Service's families.
    fn cluster_ips(&self, spec: &mut ServiceSpec, held: &Numbers, taken: &mut Taken, errors: &mut FieldErrors) {
        if spec.cluster_ip.as_deref() == Some(HEADLESS) {
            return;
        }
        let path = Path::new("spec").child("clusterIPs");
        let given = spec.cluster_ips.take().unwrap_or_default();
        let mut ips = given.clone();
        for (index, family) in spec.ip_families.iter().flatten().enumerate() {
            match given.get(index).map(|text| text.parse::<IpAddr>()) {
                None => match self.addresses.take_any(family) {
                    Ok(ip) => {
                        taken.addresses.push(ip);
                        ips.push(ip.to_string());
                    }
                    Err(_) => errors.internal(&path, "failed to allocate a serviceIP: range is full"),
                },
                Some(Ok(ip)) if !held.addresses.contains(&ip) => match self.addresses.take(ip) {
                    Ok(()) => taken.addresses.push(ip),
                    Err(why) => errors.invalid(&path, &serde_json::json!(given), &format!("failed to allocate IP {ip}: {why}")),
                },
                // Held already, or something that validation has refused.
                Some(_) => {}
            }
        }
        spec.cluster_ip = ips.first().cloned();
        spec.cluster_ips = Some(ips);
    }

    fn node_ports(&self, spec: &mut ServiceSpec, is_new: bool, held: &Numbers, taken: &mut Taken, errors: &mut FieldErrors) {
        let wants = needs_node_ports(spec);
        let wants_health = needs_health_port(spec);
        let mut ports = spec.ports.take().unwrap_or_default();
        let is_given = |port: &ServicePort| port.node_port.is_some_and(|n| n > 0);
        for (index, port) in ports.iter().enumerate().filter(|(_, p)| is_given(p)) {
            let path = Path::new("spec").child("ports").index(index).child("nodePort");
            self.take_port(port.node_port.unwrap_or(0), held, taken, &path, errors);
        }
        // In a new Service one port for TCP and UDP is one port on the nodes as well.
        let mut shared: Vec<(i32, Option<i32>)> = ports.iter().filter(|p| is_given(p)).map(|p| (p.port, p.node_port)).collect();
        for port in ports.iter_mut().filter(|p| wants && !is_given(p)) {
            if let Some((_, number)) = shared.iter().find(|(own, _)| is_new && *own == port.port) {
                port.node_port = *number;
                continue;
            }
            match self.ports.take_any() {
                Ok(number) => {
                    taken.ports.push(number as u32);
                    port.node_port = i32::try_from(number).ok();
                    shared.push((port.port, port.node_port));
                }
                Err(_) => errors.internal(&Path::new("spec").child("ports"), "failed to allocate a nodePort: range is full"),
            }
        }
        spec.ports = (!ports.is_empty()).then_some(ports);
        if wants_health {
            let path = Path::new("spec").child("healthCheckNodePort");
            match spec.health_check_node_port.filter(|n| *n > 0) {
                Some(number) => self.take_port(number, held, taken, &path, errors),
                None => match self.ports.take_any() {
                    Ok(number) => {
                        taken.ports.push(number as u32);
                        spec.health_check_node_port = i32::try_from(number).ok();
                    }
                    Err(_) => errors.internal(&path, "failed to allocate a nodePort: range is full"),
                },
            }
        }
    }

    /// A port that was asked for; several ports of one Service may share it (TCP and UDP).
    fn take_port(&self, number: i32, held: &Numbers, taken: &mut Taken, path: &Path, errors: &mut FieldErrors) {
        let unsigned = u32::try_from(number).unwrap_or(0);
        if held.ports.contains(&unsigned) || taken.ports.contains(&unsigned) {
            return;
        }
        match self.ports.take(unsigned.into()) {
            Ok(()) => taken.ports.push(unsigned),
            Err(Refused::OutOfRange) => {
                let why = format!("provided port is not in the valid range. The range of valid ports is {}", self.ports_text);
                errors.invalid(path, number, &why);
            }
            Err(_) => errors.invalid(path, number, "provided port is already allocated"),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn services() -> Arc<Services> {
        Arc::new(Services::new("10.96.0.0/24", "30000-30100").unwrap())
    }

    fn service(spec: Value) -> Service {
        let mut service: Service = serde_json::from_value(json!({"metadata": {"name": "s"}, "spec": spec})).unwrap();
        kinds::Kind::default_fields(&mut service, &Default::default());
        service
    }

    fn reserve(services: &Arc<Services>, spec: Value, old: Option<&Service>) -> Result<Service, String> {
        let mut new = service(spec);
        let taken = services.reserve(&mut new, old, false).map_err(|e| e.message().to_owned())?;
        taken.unwrap().commit();
        Ok(new)
    }

    #[tokio::test]
    async fn addresses_and_ports_are_given_and_returned() {
        let services = services();
        let one = reserve(&services, json!({"type": "NodePort", "ports": [{"port": 80}, {"port": 81, "nodePort": 30001}]}), None).unwrap();
        let spec = one.spec.clone().unwrap();
        assert_eq!(spec.cluster_ips, Some(vec![spec.cluster_ip.clone().unwrap()]));
        assert_eq!((spec.ip_families, spec.ip_family_policy.as_deref()), (Some(vec!["IPv4".into()]), Some("SingleStack")));
        let ports: Vec<i32> = spec.ports.unwrap().iter().map(|p| p.node_port.unwrap()).collect();
        assert!(ports[0] > 30001 && ports[1] == 30001, "{ports:?}");
        let refused = reserve(&services, json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": 30001}]}), None).unwrap_err();
        assert_eq!(refused, "Service \"s\" is invalid: spec.ports[0].nodePort: Invalid value: 30001: provided port is already allocated");
        let ip = spec.cluster_ip;
        let plain = reserve(&services, json!({"clusterIP": ip, "ports": [{"port": 80}, {"port": 81}]}), Some(&one)).unwrap();
        assert!(plain.spec.unwrap().ports.unwrap().iter().all(|p| p.node_port.is_none()));
        assert_eq!(services.ports.take(30001), Ok(()), "its ports are free again");
    }

    #[tokio::test]
    async fn protocols_of_one_port_share_a_node_port() {
        let ports = json!([{"port": 53}, {"port": 53, "protocol": "UDP"}, {"port": 1}, {"port": 1, "protocol": "UDP", "nodePort": 30001}]);
        let made = reserve(&services(), json!({"type": "NodePort", "ports": ports}), None).unwrap();
        let ports: Vec<i32> = made.spec.unwrap().ports.unwrap().iter().map(|p| p.node_port.unwrap()).collect();
        assert_eq!(ports, [ports[0], ports[0], 30001, 30001]);
    }

    #[tokio::test]
    async fn wanted_addresses() {
        let services = services();
        let check = |ip: &str, expected: Result<&str, &str>| {
            let seen = reserve(&services, json!({"clusterIP": ip}), None).map(|s| s.spec.unwrap().cluster_ip.unwrap());
            assert_eq!(seen.as_deref().map_err(String::as_str), expected);
        };
        check("10.96.0.10", Ok("10.96.0.10"));
        check("None", Ok("None"));
        check(
            "10.96.0.10",
            Err(
                "Service \"s\" is invalid: spec.clusterIPs: Invalid value: [\"10.96.0.10\"]: failed to allocate IP 10.96.0.10: provided IP is already allocated",
            ),
        );
        check(
            "1.2.3.4",
            Err(
                "Service \"s\" is invalid: spec.clusterIPs: Invalid value: [\"1.2.3.4\"]: failed to allocate IP 1.2.3.4: the provided IP (1.2.3.4) is not in the valid range. The range of valid IPs is 10.96.0.0/24",
            ),
        );
    }

    #[tokio::test]
    async fn a_second_address_comes_and_goes() {
        let services = Arc::new(Services::new("10.96.0.0/24,fd00:96::/108", "30000-30100").unwrap());
        let ips = |service: &Service| service.spec.clone().unwrap().cluster_ips.unwrap();
        let single = reserve(&services, json!({"clusterIP": "10.96.0.7", "clusterIPs": ["10.96.0.7"]}), None).unwrap();
        assert_eq!(ips(&single), ["10.96.0.7"]);
        let mut spec = json!(single.spec);
        spec["ipFamilyPolicy"] = json!("RequireDualStack");
        let dual = reserve(&services, spec, Some(&single)).unwrap();
        let second: IpAddr = ips(&dual)[1].parse().unwrap();
        assert!(ips(&dual)[0] == "10.96.0.7" && second.is_ipv6(), "{dual:?}");
        let mut spec = json!(dual.spec);
        spec["ipFamilyPolicy"] = json!("SingleStack");
        assert_eq!(ips(&reserve(&services, spec, Some(&dual)).unwrap()), ["10.96.0.7"]);
        assert_eq!(services.addresses.take(second), Ok(()), "it is free again");
    }

    #[tokio::test]
    async fn a_failed_write_gives_back() {
        let services = services();
        let mut new = service(json!({"clusterIP": "10.96.0.20"}));
        drop(services.reserve(&mut new, None, false).unwrap());
        assert_eq!(services.addresses.take("10.96.0.20".parse().unwrap()), Ok(()));
    }

    #[test]
    fn flags() {
        for (range, ports) in [("x", "1-2"), ("10.0.0.0/24", "5"), ("10.0.0.0/24", "9-1")] {
            assert!(Services::new(range, ports).is_err(), "{range} {ports}");
        }
    }
}
