//! The password hashes of htpasswd files. Pure.

use base64::prelude::{BASE64_STANDARD, Engine};
use md5::{Digest, Md5};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};
use sha_crypt::Params;
use subtle::ConstantTimeEq;

// Tenants choose the hashes, so their cost is bounded.
const MAX_BCRYPT_COST: u32 = 14;
const MAX_ROUNDS: u32 = 1_000_000;
const DEFAULT_ROUNDS: u32 = 5000;

enum Scheme {
    Plain,
    Sha1,
    Bcrypt,
    /// With its prefix, which is part of the input.
    Md5(&'static str),
    Sha256(Params),
    Sha512(Params),
}

pub struct Hash {
    scheme: Scheme,
    salt: Vec<u8>,
    expected: Vec<u8>,
}

impl Hash {
    /// `None` if it is unsupported or too slow.
    pub fn parse(text: &str) -> Option<Self> {
        if let Some(encoded) = text.strip_prefix("{SHA}").or(text.strip_prefix("{SSHA}")) {
            let decoded = BASE64_STANDARD.decode(encoded).ok()?;
            let (expected, salt) = decoded.split_at_checked(SHA1_OUTPUT_LEN)?;
            return Some(Self { scheme: Scheme::Sha1, salt: salt.into(), expected: expected.into() });
        }
        let sha = |id, rounds| {
            Params::new(rounds).ok().filter(|_| rounds <= MAX_ROUNDS).map(if id == "5" { Scheme::Sha256 } else { Scheme::Sha512 })
        };
        let (scheme, salt, expected) = match text.split('$').collect::<Vec<_>>()[..] {
            ["", "apr1", salt, expected] => (Scheme::Md5("$apr1$"), salt, expected),
            ["", "1", salt, expected] => (Scheme::Md5("$1$"), salt, expected),
            ["", "2a" | "2b" | "2y", cost, _] if cost.parse::<u32>().ok()? <= MAX_BCRYPT_COST => (Scheme::Bcrypt, "", text),
            ["", id @ ("5" | "6"), salt, expected] => (sha(id, DEFAULT_ROUNDS)?, salt, expected),
            ["", id @ ("5" | "6"), rounds, salt, expected] => (sha(id, rounds.strip_prefix("rounds=")?.parse().ok()?)?, salt, expected),
            _ => (Scheme::Plain, "", text.strip_prefix("{PLAIN}")?),
        };
        (salt.len() <= 16).then(|| Self { scheme, salt: salt.into(), expected: expected.into() })
    }

    pub fn matches(&self, password: &[u8]) -> bool {
        let salt = &self.salt[..];
        // SHA-crypt interleaves the thirds of its digest.
        let order = |third: usize, step: usize| (0..third * 3).map(move |at| at / 3 + (at + at / 3 * step) % 3 * third);
        let actual = match self.scheme {
            Scheme::Bcrypt => return bcrypt::verify(password, &String::from_utf8_lossy(&self.expected)).unwrap_or(false),
            Scheme::Plain => password.to_vec(),
            Scheme::Sha1 => digest(&SHA1_FOR_LEGACY_USE_ONLY, &[password, salt].concat()).as_ref().to_vec(),
            Scheme::Md5(prefix) => encode(&md5_crypt(password, prefix, salt), [0, 6, 12, 1, 7, 13, 2, 8, 14, 3, 9, 15, 4, 10, 5, 11]),
            Scheme::Sha256(rounds) => encode(&sha_crypt::sha256_crypt(password, salt, rounds), order(10, 2).chain([31, 30])),
            Scheme::Sha512(rounds) => encode(&sha_crypt::sha512_crypt(password, salt, rounds), order(21, 1).chain([63])),
        };
        actual.ct_eq(&self.expected).into()
    }
}

/// The default of `htpasswd`.
fn md5_crypt(password: &[u8], prefix: &str, salt: &[u8]) -> Vec<u8> {
    let mut seed = [password, prefix.as_bytes(), salt].concat();
    seed.extend(Md5::digest([password, salt, password].concat()).iter().cycle().take(password.len()));
    let length_bits = (0..usize::BITS - password.len().leading_zeros()).map(|bit| (password.len() >> bit) & 1);
    seed.extend(length_bits.map(|bit| if bit == 1 { 0 } else { password[0] }));
    (0..1000).fold(Md5::digest(seed).to_vec(), |state, round| {
        let mut parts: [&[u8]; 4] =
            [&state, if round % 3 == 0 { b"" } else { salt }, if round % 7 == 0 { b"" } else { password }, password];
        parts.swap(0, round % 2 * 3);
        Md5::digest(parts.concat()).to_vec()
    })
}

/// crypt(3)'s base 64, over the bytes in the given order.
fn encode(digest: &[u8], order: impl IntoIterator<Item = usize>) -> Vec<u8> {
    const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let group = |indices: &[usize]| {
        let bits = indices.iter().fold(0, |bits, at| (bits << 8) | usize::from(digest[*at]));
        (0..=indices.len()).map(move |digit| ALPHABET[(bits >> (6 * digit)) & 63])
    };
    order.into_iter().collect::<Vec<_>>().chunks(3).flat_map(group).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_made_by_openssl_and_libcrypt() {
        for text in [
            "$apr1$1sKMi19U$3WDM7XfNe27nk8x2X7tK40",
            "$1$mTVVmJ7p$vDft6YXTmeZE2gYQz1ySE.",
            "$5$cHM.eREaX6fny3hG$rmhsv7By.NYg1bbCppANDd3Wi34d/t1370wjFLPhus5",
            "$6$rounds=1000$salt$8YJguqCb8t34r4zUZu9Mp3t7aRMaKi42ReWKLOdY1JdtHNEbXlkPGF4wIczDKS/nd6REZLUTsnYvjT8byD9kS/",
            "$2y$04$abcdefghijklmnopqrstuuqREtd3VJD2QVZbuFskFSLk6eRIrQoOS",
            "{SSHA}ZiagWDkTqRb5dGI8jNjih9ltdZxzYWx0",
            "{PLAIN}correct horse battery",
        ] {
            let hash = Hash::parse(text).unwrap();
            assert_eq!(
                ["correct horse battery", "correct horse", ""].map(|word| hash.matches(word.as_bytes())),
                [true, false, false],
                "{text}"
            );
        }
        for text in ["", "secret", "$2y$31$x", "$6$rounds=999999999$a$b", "{SHA}YQ=="] {
            assert!(Hash::parse(text).is_none(), "{text}");
        }
    }
}
