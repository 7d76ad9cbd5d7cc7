//! What a claim was given, and who uses it.

use std::collections::HashSet;

use api::resource::v1::{AllocatedDeviceStatus, AllocationResult, DeviceRequest, ResourceClaim, ResourceClaimStatus};
use api::{FieldErrors, Path};

use super::{devices, parts};
use crate::validation::conditions::conditions;
use crate::validation::keyed;
use crate::validation::volume_sources::driver_name;
use crate::validation::{immutable, one_of, required};

const MAX_RESERVATIONS: usize = 256;
const MAX_RESULTS: usize = 32;
const MAX_CONDITIONS: usize = 8;
const MAX_DATA: usize = 10 * 1024;
const MAX_INTERFACE_NAME: usize = 256;
const MAX_HARDWARE_ADDRESS: usize = 128;
const MAX_IPS: usize = 16;

/// Driver, pool, device, and the share of it.
type DeviceId<'a> = (&'a str, &'a str, &'a str, Option<&'a str>);

pub fn changed(errors: &mut FieldErrors, claim: &ResourceClaim, old: &ResourceClaim) {
    let (path, none) = (Path::new("status"), ResourceClaimStatus::default());
    let (status, old_status) = (claim.status.as_ref().unwrap_or(&none), old.status.as_ref().unwrap_or(&none));
    let requests = claim.spec.as_ref().and_then(|spec| spec.devices.as_ref()?.requests.as_deref()).unwrap_or_default();
    let users = status.reserved_for.as_deref().unwrap_or_default();
    let users_path = path.child("reservedFor");
    keyed(
        errors,
        &users_path,
        Some(users),
        MAX_RESERVATIONS,
        |user| &user.uid,
        |errors, path, user| {
            required(errors, &path.child("resource"), &user.resource, "");
            required(errors, &path.child("name"), &user.name, "");
            required(errors, &path.child("uid"), &user.uid, "");
        },
    );
    device_statuses(errors, &path.child("devices"), status);
    let known = old_status.reserved_for.as_deref().unwrap_or_default();
    if !users.is_empty() && status.allocation.is_none() {
        errors.forbidden(&users_path, "may not be specified when `allocated` is not set");
    } else if claim.metadata.deletion_timestamp.is_some() && users.iter().any(|user| !known.contains(user)) {
        let detail = "new entries may not be added while `deallocationRequested` or `deletionTimestamp` are set";
        errors.forbidden(&users_path, detail);
    }
    match (&status.allocation, &old_status.allocation) {
        (Some(_), Some(_)) => immutable(errors, &path.child("allocation"), &status.allocation, &old_status.allocation),
        (Some(allocation), None) => allocated(errors, &path.child("allocation"), allocation, requests),
        (None, _) => {}
    }
}

fn allocated(errors: &mut FieldErrors, path: &Path, allocation: &AllocationResult, requests: &[DeviceRequest]) {
    let devices = allocation.devices.clone().unwrap_or_default();
    let at = path.child("devices");
    let results = devices.results.as_deref().unwrap_or_default();
    parts::list(errors, &at.child("results"), results, MAX_RESULTS, |errors, path, result| {
        devices::request_name(errors, &path.child("request"), &result.request, requests);
        driver_name(errors, &path.child("driver"), &result.driver);
        parts::pool_name(errors, &path.child("pool"), &result.pool);
        parts::device_name(errors, &path.child("device"), &result.device);
        let (wanted, failures) = (result.binding_conditions.as_deref(), result.binding_failure_conditions.as_deref());
        parts::binding_conditions(errors, path, wanted, failures);

        share(errors, &path.child("shareID"), result.share_id.as_deref());
        parts::skipped_operations(errors, path, result.skip_node_operations.as_deref());
    });
    let configurations = devices.config.as_deref().unwrap_or_default();
    // Those of the class and those of the claim.
    parts::list(errors, &at.child("config"), configurations, 2 * parts::MAX_CONFIGURATIONS, |errors, path, configuration| {
        one_of(errors, &path.child("source"), Some(&configuration.source), &["FromClaim", "FromClass"]);
        devices::request_names(errors, &path.child("requests"), configuration.requests.as_deref(), requests);
        parts::configuration(errors, path, configuration.opaque.as_ref());
    });
    if let Some(selector) = &allocation.node_selector {
        parts::node_selector(errors, &path.child("nodeSelector"), selector);
    }
}

fn device_statuses(errors: &mut FieldErrors, path: &Path, status: &ResourceClaimStatus) {
    let allocated = allocated_ids(status.allocation.as_ref());
    let mut seen = HashSet::new();
    for (index, device) in status.devices.iter().flatten().enumerate() {
        let path = path.index(index);
        let id: DeviceId<'_> = (&device.driver, &device.pool, &device.device, device.share_id.as_deref());
        let shown = [Some(id.0), Some(id.1), Some(id.2), id.3].into_iter().flatten().collect::<Vec<_>>().join("/");
        device_status(errors, &path, device);
        if !allocated.contains(&id) {
            errors.invalid(&path, &shown, "must be an allocated device in the claim");
        }
        if !seen.insert(id) {
            errors.duplicate(&path, &shown);
        }
    }
}

fn device_status(errors: &mut FieldErrors, path: &Path, device: &AllocatedDeviceStatus) {
    driver_name(errors, &path.child("driver"), &device.driver);
    parts::pool_name(errors, &path.child("pool"), &device.pool);
    parts::device_name(errors, &path.child("device"), &device.device);
    share(errors, &path.child("shareID"), device.share_id.as_deref());
    let all = device.conditions.as_deref().unwrap_or_default();
    if all.len() > MAX_CONDITIONS {
        errors.too_many(&path.child("conditions"), all.len(), MAX_CONDITIONS);
    }
    conditions(errors, &path.child("conditions"), all);
    if let Some(data) = device.data.as_ref().filter(|data| !data.0.is_null()) {
        parts::raw_object(errors, &path.child("data"), data, MAX_DATA);
    }
    let Some(network) = &device.network_data else { return };
    let path = path.child("networkData");
    for (field, value, max) in [
        ("interfaceName", &network.interface_name, MAX_INTERFACE_NAME),
        ("hardwareAddress", &network.hardware_address, MAX_HARDWARE_ADDRESS),
    ] {
        if value.as_ref().is_some_and(|value| value.len() > max) {
            errors.too_long(&path.child(field), max);
        }
    }
    let ips = network.ips.as_deref().unwrap_or_default();
    keyed(
        errors,
        &path.child("ips"),
        Some(ips),
        MAX_IPS,
        |ip| ip,
        |errors, path, ip| {
            if ip.parse::<ipnet::IpNet>().is_err() {
                let detail = "must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)";
                errors.invalid(path, ip, detail);
            } else {
                crate::validation::each(errors, path, ip, crate::validation::addresses::canonical(ip, Vec::new()));
            }
        },
    );
}

/// The id of a share is a UUID as it is written most.
fn share(errors: &mut FieldErrors, path: &Path, id: Option<&str>) {
    let Some(id) = id else { return };
    let is_right = id.len() == 36
        && id.bytes().enumerate().all(|(index, byte)| match index {
            8 | 13 | 18 | 23 => byte == b'-',
            _ => byte.is_ascii_digit() || matches!(byte, b'a'..=b'f'),
        });
    if !is_right {
        let detail =
            "uid must be in RFC 4122 normalized form, `xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx` with lowercase hexadecimal characters";
        errors.invalid(path, id, detail);
    }
}

fn allocated_ids(allocation: Option<&AllocationResult>) -> HashSet<DeviceId<'_>> {
    let results = allocation.and_then(|allocation| allocation.devices.as_ref()?.results.as_ref()).into_iter().flatten();
    results.map(|result| (&*result.driver, &*result.pool, &*result.device, result.share_id.as_deref())).collect()
}

/// A device's status goes with its allocation, so that a driver's report cannot block deallocation.
pub fn drop_deallocated(status: &mut ResourceClaimStatus, old: &ResourceClaimStatus) {
    let gone = &allocated_ids(old.allocation.as_ref()) - &allocated_ids(status.allocation.as_ref());
    if let Some(devices) = &mut status.devices {
        devices.retain(|device| !gone.contains(&(&*device.driver, &*device.pool, &*device.device, device.share_id.as_deref())));
    }
}
