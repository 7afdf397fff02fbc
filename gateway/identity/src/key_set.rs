//! The public keys of a token issuer, from a JWK set (RFC 7517).
//!
//! A key verifies only the algorithms of its own type, so a token cannot choose
//! how it is verified. Shared secrets and keys of unknown types are ignored.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey};
use serde_json::Value;

/// Maximum number of keys in one set.
const KEYS_MAX: usize = 256;

const RSA: [Algorithm; 6] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
];

/// Why a JWK set cannot be used. Its publisher must correct it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeySetError {
    /// Not JSON, or without a list `keys`.
    #[error("not a JWK set, which is a JSON object with a list `keys`")]
    Malformed,
    /// None of the keys can verify a token.
    #[error("the JWK set has no public RSA, P-256, P-384 or Ed25519 key for signatures")]
    NoKey,
    /// More than `KEYS_MAX` keys.
    #[error("the JWK set has more than {KEYS_MAX} keys")]
    TooMany,
}

/// Public keys that verify tokens; at least one.
#[derive(Clone, Debug)]
pub struct KeySet(Vec<PublicKey>);

#[derive(Clone, Debug)]
struct PublicKey {
    id: Option<String>,
    algorithms: Vec<Algorithm>,
    key: DecodingKey,
}

impl KeySet {
    /// Parses a JWK set.
    ///
    /// # Errors
    /// The set cannot be used.
    pub fn parse(text: &[u8]) -> Result<Self, KeySetError> {
        let parsed: Value = serde_json::from_slice(text).map_err(|_| KeySetError::Malformed)?;
        let keys = parsed.get("keys").and_then(Value::as_array);
        let keys = keys.ok_or(KeySetError::Malformed)?;
        if keys.len() > KEYS_MAX {
            return Err(KeySetError::TooMany);
        }
        let usable: Vec<PublicKey> = keys.iter().filter_map(PublicKey::read).collect();
        if usable.is_empty() {
            Err(KeySetError::NoKey)
        } else {
            Ok(KeySet(usable))
        }
    }

    /// Returns the key that verifies a token. A token without a key id is accepted
    /// only if exactly one key supports its algorithm.
    pub(crate) fn find(&self, id: Option<&str>, algorithm: Algorithm) -> Option<&DecodingKey> {
        let fits = |key: &&PublicKey| {
            key.algorithms.contains(&algorithm) && (id.is_none() || key.id.as_deref() == id)
        };
        let mut found = self.0.iter().filter(fits);
        let first = found.next()?;
        (id.is_some() || found.next().is_none()).then_some(&first.key)
    }

    /// Returns true if the set has a key with this id, for any algorithm.
    pub(crate) fn knows(&self, id: &str) -> bool {
        self.0.iter().any(|key| key.id.as_deref() == Some(id))
    }
}

impl PublicKey {
    fn read(value: &Value) -> Option<Self> {
        let jwk: Jwk = serde_json::from_value(value.clone()).ok()?;
        let common = &jwk.common;
        let signs = match &common.public_key_use {
            None | Some(PublicKeyUse::Signature) => true,
            // A SPIFFE bundle also has the keys of its X.509 authorities.
            Some(PublicKeyUse::Other(name)) => name == "jwt-svid",
            Some(PublicKeyUse::Encryption) => false,
        };
        let verifies = common
            .key_operations
            .as_ref()
            .is_none_or(|operations| operations.contains(&KeyOperations::Verify));
        if !signs || !verifies {
            return None;
        }
        let (mut algorithms, key) = match &jwk.algorithm {
            AlgorithmParameters::RSA(rsa) => {
                let (n, e) = (integer(&rsa.n)?, integer(&rsa.e)?);
                (RSA.to_vec(), DecodingKey::from_rsa_raw_components(&n, &e))
            }
            AlgorithmParameters::EllipticCurve(point) => {
                let algorithm = match point.curve {
                    EllipticCurve::P256 => Algorithm::ES256,
                    EllipticCurve::P384 => Algorithm::ES384,
                    _ => return None,
                };
                let key = DecodingKey::from_ec_components(&point.x, &point.y).ok()?;
                (vec![algorithm], key)
            }
            AlgorithmParameters::OctetKeyPair(pair) if pair.curve == EllipticCurve::Ed25519 => {
                let key = DecodingKey::from_ed_components(&pair.x).ok()?;
                (vec![Algorithm::EdDSA], key)
            }
            _ => return None,
        };
        if let Some(only) = common.key_algorithm {
            algorithms.retain(|algorithm| format!("{algorithm:?}") == only.to_string());
        }
        (!algorithms.is_empty()).then(|| PublicKey {
            id: common.key_id.clone(),
            algorithms,
            key,
        })
    }
}

/// Decodes a big-endian number. Some issuers write leading zeros, which the
/// verifier rejects.
fn integer(text: &str) -> Option<Vec<u8>> {
    let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
    let first = bytes.iter().position(|byte| *byte != 0)?;
    Some(bytes[first..].to_vec())
}
