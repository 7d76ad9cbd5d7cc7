//! Writing the status of a controller's own object.

use std::fmt::Debug;

use client::{Api, Object, ObjectKey};
use kube::api::PostParams;
use serde::Serialize;

use crate::expectations::Expectations;
use crate::frame::Result;

/// Replaces the status by that of `new`. An object that is gone needs none.
pub async fn replace<K>(objects: &Api<K>, own: &Expectations, key: &ObjectKey, new: &K) -> Result<()>
where
    K: Object + Serialize + Debug,
{
    match objects.replace_status(&key.name, &PostParams::default(), new).await {
        Ok(written) => {
            own.changed(key, &written);
            Ok(())
        }
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
        Err(error) => Err(error.into()),
    }
}
