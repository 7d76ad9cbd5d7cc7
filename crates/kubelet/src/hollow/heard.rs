//! A pod as the watch brings it, not yet decoded: half of what comes is the echo of our own writes, and the rest may wait long for its turn.

use std::net::Ipv4Addr;

use api::core::v1::Pod;
use api::meta::v1::ObjectMeta;
use codec::{Codec, Cursor};
use serde_json::Value;

#[derive(Clone, Debug, Default)]
pub struct Heard {
    /// Only its uid and version.
    pub metadata: ObjectMeta,
    pub node: String,
    pub address: Option<Ipv4Addr>,
    pub is_finished: bool,
    json: Vec<u8>,
}

impl Heard {
    pub fn uid(&self) -> &str {
        self.metadata.uid.as_deref().unwrap_or_default()
    }

    pub fn pod(&self) -> Result<Pod, codec::Error> {
        Pod::decode(&self.json)
    }

    fn read(json: &[u8]) -> Option<Self> {
        let (mut heard, mut from) = (Self::default(), Cursor::of(json)?);
        let (mut kept, mut copied) = (Vec::with_capacity(json.len()), 0);
        from.fields(|from, part| {
            if from.peek()? != b'{' {
                return from.jump().map(drop);
            }
            from.fields(|from, name| match (&*part, &*name) {
                _ if from.null() => Some(()),
                ("metadata", "uid") => from.text().map(|text| heard.metadata.uid = Some(text.into())),
                ("metadata", "resourceVersion") => from.text().map(|text| heard.metadata.resource_version = Some(text.into())),
                ("spec", "nodeName") => from.text().map(|text| heard.node = text.into()),
                ("status", "phase") => from.text().map(|text| heard.is_finished = matches!(&*text, "Succeeded" | "Failed")),
                ("status", "podIP") => from.text().map(|text| heard.address = text.parse().ok()),
                // Half of a pod, and of no concern once it is scheduled.
                ("metadata", "managedFields") | ("spec", "affinity" | "tolerations") => {
                    kept.extend_from_slice(&json[copied..from.place()]);
                    kept.extend_from_slice(b"null");
                    from.jump().map(|_| copied = from.place())
                }
                _ => from.jump().map(drop),
            })
        })?;
        kept.extend_from_slice(&json[copied..]);
        from.end().map(|()| Self { json: kept, ..heard })
    }
}

impl Codec for Heard {
    fn decode(json: &[u8]) -> Result<Self, codec::Error> {
        Self::read(json).ok_or_else(|| serde::de::Error::custom("the server sent something that is not a pod"))
    }

    fn decode_value(value: &Value) -> Result<Self, codec::Error> {
        Self::decode(value.to_string().as_bytes())
    }

    fn encode(&self) -> Vec<u8> {
        self.json.clone()
    }

    fn encode_value(&self) -> Value {
        serde_json::from_slice(&self.json).unwrap_or_default()
    }
}

client::stands_for_pod!(Heard);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_pods_own_fields_count() {
        let json =
            br#"{"kind": "Pod", "metadata": {"name": "p", "ownerReferences": [{"uid": "owner"}], "resourceVersion": "7", "uid": "u"},
            "spec": {"nodeName": "hollow-1", "nodeSelector": {"nodeName": "x"}, "tolerations": [{"key": "k"}]}, "status": {"podIP": "100.64.1.1", "reason": null}}"#;
        let heard = Heard::decode(json).unwrap();
        assert_eq!((heard.uid(), heard.metadata.resource_version.as_deref()), ("u", Some("7")));
        assert_eq!((heard.node.as_str(), heard.address), ("hollow-1", Some(Ipv4Addr::new(100, 64, 1, 1))));
        let mut whole = Pod::decode(json).unwrap();
        whole.spec.as_mut().unwrap().tolerations = None;
        assert_eq!(heard.pod().unwrap(), whole);
        assert!(Heard::decode(&json[..json.len() - 1]).is_err());
    }
}
