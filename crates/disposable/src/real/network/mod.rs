//! Connects a cluster's switch to the host through sockets of the supervisor. To the host that is an ordinary program's traffic, so it needs no
//! interface, route, NAT, IP forwarding or firewall exception, and a crash leaves none behind.

pub mod egress;
pub mod loopback;
mod packets;
pub mod ports;
mod relay;
pub mod resolver;
mod tunnel;
