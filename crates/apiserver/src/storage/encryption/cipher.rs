//! The ciphers of encryption at rest, with the bytes that upstream stores: the nonce, then what is encrypted (apiserver/pkg/storage/value/encrypt).

use aes::{Aes128, Aes192, Aes256};
use aes_gcm::AesGcm;
use aes_gcm::aead::consts::U12;
use aes_gcm::aead::{Aead, KeyInit, Payload};
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockDecryptMut, BlockEncryptMut, KeyIvInit};
use crypto_secretbox::XSalsa20Poly1305;
use rand::RngCore;
use ring::aead::{AES_128_GCM, AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

const CBC_NONCE: usize = 16;
const SECRETBOX_NONCE: usize = 24;

/// A cipher with its key.
pub enum Cipher {
    Cbc(Box<[u8]>),
    Gcm(Box<LessSafeKey>),
    /// The one length of keys that ring does not know.
    Gcm192(Box<AesGcm<Aes192, U12>>),
    Secretbox(Box<XSalsa20Poly1305>),
}

pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    rand::rng().fill_bytes(&mut bytes);
    bytes
}

impl Cipher {
    /// `None`: a key of another length is needed.
    pub fn cbc(key: &[u8]) -> Option<Self> {
        matches!(key.len(), 16 | 24 | 32).then(|| Self::Cbc(key.into()))
    }

    pub fn gcm(key: &[u8]) -> Option<Self> {
        let algorithm = match key.len() {
            16 => &AES_128_GCM,
            24 => return AesGcm::new_from_slice(key).ok().map(|cipher| Self::Gcm192(Box::new(cipher))),
            _ => &AES_256_GCM,
        };
        UnboundKey::new(algorithm, key).ok().map(|key| Self::Gcm(Box::new(LessSafeKey::new(key))))
    }

    pub fn secretbox(key: &[u8]) -> Option<Self> {
        XSalsa20Poly1305::new_from_slice(key).ok().map(|cipher| Self::Secretbox(Box::new(cipher)))
    }

    /// `place` is the key in the store: what was encrypted there by GCM is not believed elsewhere. `None`: it is too large.
    pub fn seal(&self, place: &[u8], plain: &[u8]) -> Option<Vec<u8>> {
        match self {
            Self::Cbc(key) => {
                let nonce = random::<CBC_NONCE>();
                Some([&nonce[..], &cbc_encrypt(key, &nonce, plain)?].concat())
            }
            Self::Gcm(key) => {
                let nonce = random::<NONCE_LEN>();
                let mut out = [&nonce[..], plain].concat();
                let tag =
                    key.seal_in_place_separate_tag(Nonce::assume_unique_for_key(nonce), Aad::from(place), &mut out[NONCE_LEN..]).ok()?;
                out.extend_from_slice(tag.as_ref());
                Some(out)
            }
            Self::Gcm192(cipher) => {
                let nonce = random::<NONCE_LEN>();
                let sealed = cipher.encrypt(&nonce.into(), Payload { msg: plain, aad: place }).ok()?;
                Some([&nonce[..], &sealed].concat())
            }
            Self::Secretbox(cipher) => {
                let nonce = random::<SECRETBOX_NONCE>();
                Some([&nonce[..], &cipher.encrypt(&nonce.into(), plain).ok()?].concat())
            }
        }
    }

    /// `None`: this key did not seal it, or not there.
    pub fn open(&self, place: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        match self {
            Self::Cbc(key) => {
                let (nonce, sealed) = sealed.split_first_chunk::<CBC_NONCE>()?;
                cbc_decrypt(key, nonce, sealed)
            }
            Self::Gcm(key) => {
                let (nonce, sealed) = sealed.split_first_chunk::<NONCE_LEN>()?;
                let mut out = sealed.to_vec();
                let length = key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(place), &mut out).ok()?.len();
                out.truncate(length);
                Some(out)
            }
            Self::Gcm192(cipher) => {
                let (nonce, sealed) = sealed.split_first_chunk::<NONCE_LEN>()?;
                cipher.decrypt(&(*nonce).into(), Payload { msg: sealed, aad: place }).ok()
            }
            Self::Secretbox(cipher) => {
                let (nonce, sealed) = sealed.split_first_chunk::<SECRETBOX_NONCE>()?;
                cipher.decrypt(&(*nonce).into(), sealed).ok()
            }
        }
    }
}

fn cbc_encrypt(key: &[u8], nonce: &[u8], plain: &[u8]) -> Option<Vec<u8>> {
    Some(match key.len() {
        16 => cbc::Encryptor::<Aes128>::new_from_slices(key, nonce).ok()?.encrypt_padded_vec_mut::<Pkcs7>(plain),
        24 => cbc::Encryptor::<Aes192>::new_from_slices(key, nonce).ok()?.encrypt_padded_vec_mut::<Pkcs7>(plain),
        _ => cbc::Encryptor::<Aes256>::new_from_slices(key, nonce).ok()?.encrypt_padded_vec_mut::<Pkcs7>(plain),
    })
}

fn cbc_decrypt(key: &[u8], nonce: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
    match key.len() {
        16 => cbc::Decryptor::<Aes128>::new_from_slices(key, nonce).ok()?.decrypt_padded_vec_mut::<Pkcs7>(sealed).ok(),
        24 => cbc::Decryptor::<Aes192>::new_from_slices(key, nonce).ok()?.decrypt_padded_vec_mut::<Pkcs7>(sealed).ok(),
        _ => cbc::Decryptor::<Aes256>::new_from_slices(key, nonce).ok()?.decrypt_padded_vec_mut::<Pkcs7>(sealed).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub fn hex(text: &str) -> Vec<u8> {
        (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect()
    }

    #[test]
    fn known_answers() {
        // NIST SP 800-38A, F.2.1 and F.2.5, with the padding that openssl adds.
        let plain = hex("6bc1bee22e409f96e93d7e117393172a");
        let nonce = "000102030405060708090a0b0c0d0e0f";
        let cbc = |key: &str, first: &str| {
            let (key, nonce) = (hex(key), hex(nonce));
            let sealed = cbc_encrypt(&key, &nonce, &plain).unwrap();
            assert_eq!((&sealed[..16], sealed.len()), (&hex(first)[..], 32));
            assert_eq!(Cipher::cbc(&key).unwrap().open(b"", &[nonce, sealed].concat()).unwrap(), plain);
        };
        cbc("2b7e151628aed2a6abf7158809cf4f3c", "7649abac8119b246cee98e9b12e9197d");
        cbc("8e73b0f7da0e6452c810f32b809079e562f8ead2522c6b7b", "4f021db243bc633d7178183a9fa071e8");
        cbc("603deb1015ca71be2b73aef0857d77811f352c073b6108d72d9810a30914dff4", "f58c4c04d6e5f1ba779eabfb5f7bfbd6");

        // The GCM specification's test cases 4, 10 and 16: three keys, one text beside the one that is encrypted.
        let plain =
            hex("d9313225f88406e5a55909c5aff5269a86a7a9531534f7da2e4c303d8a318a721c3c0c95956809532fcf0e2449a6b525b16aedf5aa0de657ba637b39");
        let place = hex("feedfacedeadbeeffeedfacedeadbeefabaddad2");
        let gcm = |key: &str, sealed: &str, tag: &str| {
            let stored = [hex("cafebabefacedbaddecaf888"), hex(sealed), hex(tag)].concat();
            let cipher = Cipher::gcm(&hex(key)).unwrap();
            assert_eq!(cipher.open(&place, &stored).unwrap(), plain);
            assert_eq!(cipher.open(b"elsewhere", &stored), None);
        };
        gcm(
            "feffe9928665731c6d6a8f9467308308",
            "42831ec2217774244b7221b784d0d49ce3aa212f2c02a4e035c17e2329aca12e21d514b25466931c7d8f6a5aac84aa051ba30b396a0aac973d58e091",
            "5bc94fbc3221a5db94fae95ae7121a47",
        );
        gcm(
            "feffe9928665731c6d6a8f9467308308feffe9928665731c",
            "3980ca0b3c00e841eb06fac4872a2757859e1ceaa6efd984628593b40ca1e19c7d773d00c144c525ac619d18c84a3f4718e2448b2fe324d9ccda2710",
            "2519498e80f1478f37ba55bd6d27618c",
        );
        gcm(
            "feffe9928665731c6d6a8f9467308308feffe9928665731c6d6a8f9467308308",
            "522dc1f099567d07f47f37a32a84427d643a8cdcbfe5c0c97598a2bd2555d1aa8cb08e48590dbb3da7b08b1056828838c5f61e6393ba7a0abcc9f662",
            "76fc6ece0f4e1768cddf8853bb2d551b",
        );

        // The test of NaCl's own secretbox.
        let stored = hex(concat!(
            "69696ee955b62b73cd62bda875fc73d68219e0036b7a0b37",
            "f3ffc7703f9400e52a7dfb4b3d3305d98e993b9f48681273c29650ba32fc76ce48332ea7164d96a4476fb8c531a1186ac0dfc17c98dce87b4da7f011ec48c972",
            "71d2c20f9b928fe2270d6fb863d51738b48eeee314a7cc8ab932164548e526ae90224368517acfeabd6bb3732bc0e9da99832b61ca01b6de56244a9e88d5f9b3",
            "7973f622a43d14a6599b1f654cb45a74e355a5",
        ));
        let key = hex("1b27556473e985d462cd51197a9a46c76009549eac6474f206c4ee0844f68389");
        let opened = Cipher::secretbox(&key).unwrap().open(b"", &stored).unwrap();
        assert_eq!((&opened[..4], opened.len()), (&hex("be075fc5")[..], 131));
    }

    #[test]
    fn what_is_sealed_is_opened() {
        let ciphers =
            [Cipher::cbc(&[1; 24]), Cipher::gcm(&[1; 16]), Cipher::gcm(&[1; 24]), Cipher::gcm(&[1; 32]), Cipher::secretbox(&[1; 32])];
        for cipher in ciphers.map(Option::unwrap) {
            for plain in [&b""[..], b"a", &[7; 4096]] {
                let sealed = cipher.seal(b"place", plain).unwrap();
                assert_eq!(cipher.open(b"place", &sealed).unwrap(), plain);
                assert_ne!(cipher.seal(b"place", plain).unwrap(), sealed);
                assert_eq!(cipher.open(b"place", &sealed[..sealed.len() - 1]), None);
            }
        }
        for length in [0, 15, 31, 33] {
            let key = vec![1; length];
            assert!(Cipher::cbc(&key).is_none() && Cipher::gcm(&key).is_none() && Cipher::secretbox(&key).is_none(), "{length}");
        }
    }
}
