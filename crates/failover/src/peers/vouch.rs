//! Signs and verifies vouches. A forged vouch would keep a node's pods running while the cluster replaces them.

use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};

use super::detector::Id;
use super::wire::{Signature, VouchRequest};

const REQUEST: &[u8] = b"oxikube vouch request";
const GRANT: &[u8] = b"oxikube vouch grant";

/// Lives as long as the process. The public key is published on the Node.
pub struct Key {
    own: Id,
    pair: Ed25519KeyPair,
}

fn message(kind: &[u8], from: Id, to: Id, nonce: u128) -> Vec<u8> {
    [kind, &from.to_be_bytes(), &to.to_be_bytes(), &nonce.to_be_bytes()].concat()
}

fn verify(key: &[u8], message: &[u8], signature: &Signature) -> bool {
    UnparsedPublicKey::new(&ED25519, key).verify(message, signature).is_ok()
}

impl Key {
    pub fn generate(own: Id) -> Self {
        Self { own, pair: Ed25519KeyPair::from_seed_unchecked(&rand::random::<[u8; 32]>()).expect("any 32 bytes are a seed") }
    }

    pub fn public(&self) -> &[u8] {
        self.pair.public_key().as_ref()
    }

    fn sign(&self, message: &[u8]) -> Signature {
        self.pair.sign(message).as_ref().try_into().expect("an Ed25519 signature has 64 bytes")
    }

    pub fn request(&self, to: Id) -> VouchRequest {
        let nonce = rand::random();
        VouchRequest { from: self.own, nonce, signature: self.sign(&message(REQUEST, self.own, to, nonce)) }
    }

    pub fn grant(&self, request: &VouchRequest, sender_key: &[u8]) -> Option<Signature> {
        let message = |kind| message(kind, request.from, self.own, request.nonce);
        verify(sender_key, &message(REQUEST), &request.signature).then(|| self.sign(&message(GRANT)))
    }
}

pub fn is_granted(request: &VouchRequest, peer: Id, peer_key: &[u8], grant: &Signature) -> bool {
    verify(peer_key, &message(GRANT, request.from, peer, request.nonce), grant)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vouch_cannot_be_forged_replayed_or_redirected() {
        let (node, peer) = (Key::generate(1), Key::generate(2));
        let request = node.request(2);
        let grant = peer.grant(&request, node.public()).unwrap();
        assert!(is_granted(&request, 2, peer.public(), &grant));
        assert!(!is_granted(&node.request(2), 2, peer.public(), &grant), "replayed");
        assert!(!is_granted(&request, 2, peer.public(), &Key::generate(2).grant(&request, node.public()).unwrap()), "forged");
        assert!(peer.grant(&Key::generate(1).request(2), node.public()).is_none(), "forged request");
        assert!(peer.grant(&node.request(3), node.public()).is_none(), "redirected");
        assert!(peer.grant(&request, &[]).is_none(), "no key");
    }
}
