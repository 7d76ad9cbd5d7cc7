//! What can be renewed, how long each certificate still holds, and renewing one: with the names that it has, by the authority on this machine
//! (cmd/kubeadm/app/phases/certs/renewal).

use anyhow::{Context, Result};
use pki::{Certificate, Kubeconfig, Leaf, files};
use serde_json::{Value, json};

use super::{AUTHORITIES, CA, Ca, SIGNED, Signed, authority, seconds};
use crate::kubeconfigs::{self, ADMIN, CONTROLLER_MANAGER, SCHEDULER, SUPER_ADMIN};
use crate::root::{Root, conf};
use crate::settings::Settings;
use crate::text::{short_duration, table};

enum Location {
    File(&'static Signed),
    Config(&'static kubeconfigs::Config),
}

/// A certificate by the name that `kubeadm certs renew` knows it by.
pub struct Renewable {
    pub name: String,
    pub about: &'static str,
    pub ca: Ca,
    place: Location,
}

/// In the order of their names.
pub fn all(settings: &Settings) -> Vec<Renewable> {
    const FILES: &[Signed] = &SIGNED;
    const CONFIGS: &[kubeconfigs::Config] = &[ADMIN, CONTROLLER_MANAGER, SCHEDULER, SUPER_ADMIN];
    let files = FILES.iter().filter(|signed| settings.has_local_etcd() || signed.ca != super::ETCD_CA);
    let files =
        files.map(|signed| Renewable { name: signed.name.into(), about: signed.about, ca: signed.ca, place: Location::File(signed) });
    let configs = CONFIGS.iter().map(|config| Renewable {
        name: format!("{}.conf", config.name),
        about: config.about,
        ca: CA,
        place: Location::Config(config),
    });
    let mut all: Vec<Renewable> = files.chain(configs).collect();
    all.sort_by(|a, b| a.name.cmp(&b.name));
    all
}

impl Renewable {
    /// `None` where there is none.
    pub fn certificate(&self, root: &Root, settings: &Settings) -> Result<Option<Certificate>> {
        match self.place {
            Location::File(signed) => {
                let path = format!("{}.crt", settings.pki(signed.stem));
                root.read(&path)?.map(|pem| Certificate::from_pem(&pem).with_context(|| path)).transpose()
            }
            Location::Config(config) => Ok(Kubeconfig::read(&root.conf(config.name))?.as_ref().and_then(kubeconfigs::certificate)),
        }
    }

    /// Signs it again, whatever its age. False where the authority's key is elsewhere.
    pub fn renew(&self, root: &Root, settings: &Settings, current: &Certificate) -> Result<bool> {
        if !root.has(format!("{}.key", settings.pki(self.ca.stem))) {
            return Ok(false);
        }
        let authority = authority(root, settings, self.ca)?;
        let lifetime = seconds(settings.cluster.certificate_validity_period)?;
        let now = base::clock::now();
        match self.place {
            Location::File(signed) => {
                let made_as = (signed.leaf)(settings)?;
                let leaf = Leaf {
                    common_name: current.common_name.clone(),
                    organization: current.organizations.first().cloned(),
                    dns_names: current.dns_names.clone(),
                    ip_addresses: current.ip_addresses.clone(),
                    ..made_as
                };
                let (pem, key) = authority.issue_for(&leaf, lifetime, now)?;
                let stem = settings.pki(signed.stem);
                root.write(format!("{stem}.key"), &key.to_pem(), files::KEY_MODE)?;
                root.write(format!("{stem}.crt"), &pem, files::CERTIFICATE_MODE)?;
            }
            Location::Config(config) => {
                let path = conf(config.name);
                let old = Kubeconfig::read(&root.at(&path))?.with_context(|| format!("{path} is gone"))?;
                let (cluster, user) = old.current().with_context(|| format!("{path}: the current context is missing or incomplete"))?;
                let (pem, key) = authority.issue_user(&current.common_name, &current.organizations, lifetime, now)?;
                let fresh = Kubeconfig::with_certificate("", &cluster.server, "", "", &pem, &key.to_pem());
                let (old_data, user) = (user.client_certificate_data.clone(), &fresh.users[0].user);
                let mut new = old.clone();
                for named in new.users.iter_mut().filter(|named| named.user.client_certificate_data == old_data) {
                    named.user.client_certificate_data.clone_from(&user.client_certificate_data);
                    named.user.client_key_data.clone_from(&user.client_key_data);
                }
                root.write(&path, &new.to_yaml()?, files::KEY_MODE)?;
            }
        }
        Ok(true)
    }
}

/// The same for programs.
pub fn as_output(root: &Root, settings: &Settings, now: jiff::Timestamp) -> Result<Value> {
    let keyless = |ca: Ca| !root.has(format!("{}.key", settings.pki(ca.stem)));
    let told = |name: &str, found: Option<Certificate>, is_external: bool| {
        let end = found.as_ref().map(|found| found.not_after);
        let left = end.map_or(0, |end| end.as_second() - now.as_second());
        json!({ "name": name, "expirationDate": end.map(|end| end.to_string()), "residualTime": left, "externallyManaged": is_external, "missing": found.is_none() })
    };
    let mut certificates = Vec::new();
    for one in all(settings) {
        let mut certificate = told(&one.name, one.certificate(root, settings)?, keyless(one.ca));
        certificate["caName"] = one.ca.name.into();
        certificates.push(certificate);
    }
    let mut authorities = Vec::new();
    for ca in AUTHORITIES.into_iter().filter(|ca| settings.has_local_etcd() || *ca != super::ETCD_CA) {
        let pem = root.read(format!("{}.crt", settings.pki(ca.stem)))?;
        authorities.push(told(ca.name, pem.map(|pem| Certificate::from_pem(&pem)).transpose()?, keyless(ca)));
    }
    Ok(json!({ "certificates": certificates, "certificateAuthorities": authorities }))
}

/// The two tables of `kubeadm certs check-expiration`.
pub fn expirations(root: &Root, settings: &Settings, now: jiff::Timestamp) -> Result<String> {
    let row = |name: &str, found: Option<Certificate>, ca: Option<Ca>, is_external: bool| match found {
        Some(found) => {
            let mut row = vec![
                name.to_owned(),
                found.not_after.strftime("%b %d, %Y %H:%M UTC").to_string(),
                short_duration(found.not_after.as_second() - now.as_second()),
            ];
            row.extend(ca.map(|ca| ca.name.to_owned()));
            row.push(format!("{:<8}", if is_external { "yes" } else { "no" }));
            row
        }
        None => [vec![format!("!MISSING! {name}")], vec![String::new(); if ca.is_some() { 4 } else { 3 }]].concat(),
    };
    let heads = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
    let keyless = |ca: Ca| !root.has(format!("{}.key", settings.pki(ca.stem)));
    let mut rows = vec![heads(&["CERTIFICATE", "EXPIRES", "RESIDUAL TIME", "CERTIFICATE AUTHORITY", "EXTERNALLY MANAGED"])];
    for one in all(settings) {
        rows.push(row(&one.name, one.certificate(root, settings)?, Some(one.ca), keyless(one.ca)));
    }
    let mut authorities = vec![heads(&["CERTIFICATE AUTHORITY", "EXPIRES", "RESIDUAL TIME", "EXTERNALLY MANAGED"])];
    for ca in AUTHORITIES.into_iter().filter(|ca| settings.has_local_etcd() || *ca != super::ETCD_CA) {
        let pem = root.read(format!("{}.crt", settings.pki(ca.stem)))?;
        let found = pem.map(|pem| Certificate::from_pem(&pem).with_context(|| format!("the CA {}", ca.name))).transpose()?;
        authorities.push(row(ca.name, found, None, keyless(ca)));
    }
    Ok(format!("{}\n{}", table(&rows), table(&authorities)))
}

#[cfg(test)]
mod tests {
    use super::super::tests::settings;
    use super::super::{ensure_authority, ensure_signed, signed};
    use super::*;

    #[test]
    fn renewed_with_the_same_names() {
        let folder = tempfile::tempdir().unwrap();
        let (root, settings) = (Root(folder.path().to_owned()), settings());
        ensure_authority(&root, &settings, CA).unwrap();
        ensure_signed(&root, &settings, signed("apiserver").unwrap()).unwrap();
        kubeconfigs::ensure(&root, &settings, &ADMIN).unwrap();
        let list = all(&settings);
        assert_eq!(list.len(), 11);
        for name in ["apiserver", "admin.conf"] {
            let one = list.iter().find(|one| one.name == name).unwrap();
            let before = one.certificate(&root, &settings).unwrap().unwrap();
            assert!(one.renew(&root, &settings, &before).unwrap());
            let after = one.certificate(&root, &settings).unwrap().unwrap();
            assert_ne!(after.serial, before.serial);
            assert_eq!(
                (after.common_name, after.dns_names, after.organizations),
                (before.common_name, before.dns_names, before.organizations)
            );
        }
        let later = base::clock::now() + jiff::SignedDuration::from_mins(1);
        let text = expirations(&root, &settings, later).unwrap();
        assert!(text.contains("\nadmin.conf                 ") && text.contains("\n!MISSING! etcd-server"), "{text}");
        assert!(text.contains("364d") && text.contains("\nca                      "), "{text}");
    }
}
