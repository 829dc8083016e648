//! SHA-1, SHA-2 and their HMACs.

use hmac::{EagerHash, Hmac, KeyInit, Mac};
use rquickjs::{Ctx, Result, TypedArray};
use sha1::Sha1;
use sha2::{Sha256, Sha384, Sha512};

type Bytes<'js> = TypedArray<'js, u8>;

/// The digest of `data`, or its HMAC if there is a key. `None` means that the algorithm is unknown.
pub fn hash<'js>(
    ctx: Ctx<'js>,
    algorithm: String,
    data: Bytes<'js>,
    key: Option<Bytes<'js>>,
) -> Result<Option<Bytes<'js>>> {
    // SAFETY: no JavaScript runs while the bytes are borrowed.
    let (data, key) = unsafe {
        let key = key.as_ref().map(|key| key.as_bytes().unwrap_or_default());
        (data.as_bytes().unwrap_or_default(), key)
    };
    let hash = match &*algorithm {
        "SHA-1" => hash_with::<Sha1>(data, key),
        "SHA-256" => hash_with::<Sha256>(data, key),
        "SHA-384" => hash_with::<Sha384>(data, key),
        "SHA-512" => hash_with::<Sha512>(data, key),
        _ => return Ok(None),
    };
    TypedArray::new_copy(ctx, hash).map(Some)
}

fn hash_with<D: EagerHash>(data: &[u8], key: Option<&[u8]>) -> Vec<u8> {
    let Some(key) = key else { return D::digest(data).to_vec() };
    let mac = Hmac::<D>::new_from_slice(key).expect("a key can have any length");
    Mac::chain_update(mac, data).finalize().into_bytes().to_vec()
}
