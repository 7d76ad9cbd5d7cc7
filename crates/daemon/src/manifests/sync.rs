//! One pass over all manifests: record, apply in dependency order, prune. A failure in one file does not stop the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use client::Client;
use sha2::{Digest, Sha256};

use super::files::Manifest;
use super::objects::{Applier, Id};
use super::prune::Verdict;
use super::record::Record;

/// For one object, whose write may pass webhooks.
const TIMEOUT: Duration = Duration::from_secs(35);

pub type ByFile<T> = BTreeMap<String, Result<T>>;

/// The file that defines each object, and a digest of the definition.
type Definitions = BTreeMap<Id, (String, [u8; 32])>;

pub struct Applied {
    pub objects: usize,
    /// A warning for each object that was removed from the file but not deleted.
    pub kept: Vec<String>,
}

/// Returns each file's outcome, or its first error. `unloaded`: the text of the files that could not be loaded.
pub async fn run(client: &Client, node: &str, manifests: ByFile<Manifest>, unloaded: Vec<String>) -> ByFile<Applied> {
    let (mut records, mut definitions, mut queue) = (ByFile::new(), Definitions::new(), Vec::new());
    for (file, manifest) in manifests {
        let begin = async {
            let mut manifest = manifest?;
            define(&file, &mut manifest, &mut definitions)?;
            let record = Record::begin(client, node, &file, &manifest).await?;
            queue.extend(manifest.objects.into_iter().map(|(id, object)| (file.clone(), id, object)));
            Ok(record)
        };
        let record = in_time(begin).await;
        records.insert(file, record);
    }
    queue.sort_by_key(|(_, id, _)| id.phase());
    let mut applier = Applier::new(client, unloaded);
    for (file, id, object) in queue {
        if let Err(error) = in_time(applier.apply(&file, &id, object)).await
            && records.get(&file).is_some_and(Result::is_ok)
        {
            records.insert(file, Err(error.context(id)));
        }
    }
    let mut results = ByFile::new();
    for (file, record) in records {
        let result = async { prune(&file, record?, &definitions, &mut applier).await }.await;
        results.insert(file, result);
    }
    results
}

/// Two different definitions of an object would overwrite each other in every pass, so the second is an error. An identical one is skipped.
fn define(file: &str, manifest: &mut Manifest, definitions: &mut Definitions) -> Result<()> {
    let mut result = Ok(());
    manifest.objects.retain(|(id, object)| {
        let digest = Sha256::digest(object.to_string()).into();
        let (first, first_digest) = definitions.entry(id.clone()).or_insert_with(|| (file.to_owned(), digest));
        if *first_digest != digest {
            result = Err(anyhow!("{id} is defined differently in {first}"));
        }
        first == file
    });
    result
}

async fn prune(file: &str, mut record: Record, definitions: &Definitions, applier: &mut Applier) -> Result<Applied> {
    let (mut kept, mut warnings) = (BTreeSet::new(), Vec::new());
    let removed: Vec<_> = record.state.objects.union(&record.state.kept).filter(|id| !definitions.contains_key(id)).cloned().collect();
    for id in removed {
        if let Verdict::Keep(reason) = in_time(applier.prune(file, &id)).await.with_context(|| format!("deleting {id}"))? {
            warnings.push(format!("{file}: {id} is no longer in the file, but is kept because {reason}. To delete it, use kubectl"));
            kept.insert(id);
        }
    }
    record.state.kept = kept;
    record.state.objects.retain(|id| definitions.get(id).is_some_and(|(owner, _)| owner == file));
    in_time(record.save()).await?;
    Ok(Applied { objects: record.state.objects.len(), kept: warnings })
}

async fn in_time<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(TIMEOUT, work).await.context("the API server did not respond")?
}
