//! The client of a bucket, configured by the variables `AWS_*`, and advice for its errors.

use std::{
    collections::BTreeMap,
    env,
    error::Error as _,
    io::{self, ErrorKind},
    iter::successors,
};

use object_store::{
    Certificate, ClientConfigKey, ClientOptions, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum},
};
use reqwest::Url;

use crate::options::Options;

/// This sends no request.
pub(super) fn client(bucket: &str, options: &Options) -> Result<AmazonS3, String> {
    let variables = env::vars_os().filter_map(|(name, value)| {
        // A secret that was made from a file often ends with a line feed.
        Some((name.into_string().ok()?, value.to_string_lossy().trim().to_owned()))
    });
    let mut builder = from_variables(variables.collect())?;
    let is_set = |key| builder.get_config_value(key).is_some();
    // Without keys, object_store would ask the machine's metadata service.
    if !(options.machine_credentials || [Key::AccessKeyId, Key::SecretAccessKey].iter().all(is_set))
    {
        return Err("S3 requires keys: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or allow \
                    the role of this machine or pod with --machine-credentials"
            .to_owned());
    }
    if endpoint(&builder).is_some_and(|url| url.scheme() == "http") {
        // A machine without root certificates can still use such an endpoint.
        let needs_no_roots = (!options.machine_credentials).to_string();
        builder = builder
            .with_allow_http(true)
            .with_config(Key::Client(ClientConfigKey::NoSystemCertificates), needs_no_roots);
    }
    // This fails if the program has chosen a provider already.
    #[allow(deprecated, reason = "the connections to nodes use ring too")]
    drop(rustls::crypto::ring::default_provider().install_default());
    let retry = RetryConfig {
        max_retries: usize::MAX,
        retry_timeout: options.patience,
        ..RetryConfig::default()
    };
    let built = builder.with_bucket_name(bucket).with_retry(retry).build();
    built.map_err(|error| format!("check the variables AWS_*: {}", root_cause(&error)))
}

fn from_variables(variables: BTreeMap<String, String>) -> Result<AmazonS3Builder, String> {
    let bundle = variables.get("AWS_CA_BUNDLE").filter(|file| !file.is_empty());
    let roots = bundle.map_or(Ok(Vec::new()), |file| certificates(file))?;
    let client = roots.into_iter().fold(ClientOptions::new(), ClientOptions::with_root_certificate);
    // Not every store has `DeleteObjects`.
    let mut builder =
        AmazonS3Builder::new().with_client_options(client).with_disable_bulk_delete(true);
    for (name, value) in variables.into_iter().filter(|(name, _)| name.starts_with("AWS_")) {
        let Ok(key) = name.to_ascii_lowercase().parse::<Key>() else { continue };
        match key {
            // An empty one is refused too: it would send the backup to Amazon.
            Key::Endpoint | Key::S3Endpoint => {
                let url =
                    Url::parse(&value).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
                let url = url.ok_or_else(|| {
                    format!("{name} must be a URL such as https://s3.example.com")
                })?;
                builder = builder.with_config(key, url.as_str().trim_end_matches('/'));
            }
            Key::AccessKeyId | Key::Token | Key::Region | Key::DefaultRegion
                if !value.bytes().all(|byte| byte.is_ascii_graphic()) =>
            {
                return Err(format!("{name} must be one word of ASCII"));
            }
            _ if value.is_empty() => {}
            _ => builder = builder.with_config(key, value),
        }
    }
    // Object Lock requires the header. Some other stores refuse it, and the signature has the same hash.
    let is_amazon = endpoint(&builder).is_none_or(|url| {
        let host = url.host_str().unwrap_or_default();
        host.trim_end_matches(".cn").ends_with(".amazonaws.com")
    });
    if is_amazon && builder.get_config_value(&Key::Checksum).is_none() {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    Ok(builder)
}

fn endpoint(builder: &AmazonS3Builder) -> Option<Url> {
    let keys = [Key::S3Endpoint, Key::Endpoint];
    keys.iter().find_map(|key| builder.get_config_value(key))?.parse().ok()
}

fn certificates(file: &str) -> Result<Vec<Certificate>, String> {
    let all = raft_kv_tls::read_certificates(file.as_ref());
    let all = all.map_err(|error| format!("AWS_CA_BUNDLE: {error}"))?;
    let all: Result<_, _> = all.iter().map(|der| Certificate::from_der(der)).collect();
    all.map_err(|error| format!("AWS_CA_BUNDLE: {file}: {error}"))
}

/// A store lists even an unused prefix, so one that finds nothing has taken the bucket's name for a key.
pub(super) fn explain_listing(error: io::Error) -> io::Error {
    let advice = "the store finds no bucket at this address: give AWS_ENDPOINT_URL without the bucket's name";
    match error.kind() {
        ErrorKind::NotFound => io::Error::new(ErrorKind::InvalidInput, advice),
        _ => error,
    }
}

/// Quotes only the code and message of a response: the rest may repeat the session's token.
pub(super) fn explain(error: object_store::Error) -> io::Error {
    let text = error.to_string();
    let element = |name: &str| Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    let code = element("Code");
    let advice = match code {
        Some("NoSuchBucket") => "the bucket does not exist: create it, or correct its name",
        Some("InvalidAccessKeyId" | "SignatureDoesNotMatch" | "ExpiredToken" | "InvalidToken") => {
            "the store refuses the keys: check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN"
        }
        Some("AccessDenied") => {
            "access is denied: allow the keys to list, get, put and delete under the prefix"
        }
        Some("AuthorizationHeaderMalformed" | "PermanentRedirect") => "check AWS_REGION",
        None | Some("NoSuchKey") if matches!(error, object_store::Error::NotFound { .. }) => {
            return ErrorKind::NotFound.into();
        }
        Some(_) if element("Message").is_some_and(|message| message.contains("Content-MD5")) => {
            "the store requires checksums: set AWS_CHECKSUM_ALGORITHM=sha256"
        }
        Some(_) => "the store refuses the request",
        None if root_cause(&error).contains("invalid peer certificate") => {
            "the store's certificate is not trusted: check AWS_ENDPOINT_URL, and name a private CA in AWS_CA_BUNDLE"
        }
        None => "the request failed: check the store, AWS_ENDPOINT_URL and AWS_REGION",
    };
    // `Other` stands for the failures that may pass.
    let kind = match code {
        _ if matches!(error, object_store::Error::PermissionDenied { .. }) => {
            ErrorKind::PermissionDenied
        }
        Some(
            "NoSuchBucket"
            | "ExpiredToken"
            | "InvalidToken"
            | "AuthorizationHeaderMalformed"
            | "PermanentRedirect",
        ) => ErrorKind::InvalidInput,
        _ => ErrorKind::Other,
    };
    io::Error::new(
        kind,
        match code {
            Some(code) => format!("{advice}; {code}: {}", element("Message").unwrap_or_default()),
            None => format!("{advice}; {:.300}", root_cause(&error)),
        },
    )
}

fn root_cause(error: &object_store::Error) -> String {
    successors(error.source(), |&cause| cause.source()).last().unwrap_or(error).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_amazon_gets_checksums_unasked() {
        let other = "AWS_ENDPOINT_URL=https://s3.example.com";
        for (variables, expected) in [
            ("AWS_REGION=eu-central-1", Some("sha256")),
            ("AWS_ENDPOINT_URL=https://s3.cn-north-1.amazonaws.com.cn/", Some("sha256")),
            ("AWS_CHECKSUM_ALGORITHM=crc64nvme", Some("crc64nvme")),
            (other, None),
            (&format!("{other} AWS_CHECKSUM_ALGORITHM=sha256"), Some("sha256")),
        ] {
            let pairs = variables.split(' ').map(|pair| pair.split_once('=').unwrap());
            let builder = from_variables(pairs.map(|(a, b)| (a.into(), b.into())).collect());
            let found = builder.unwrap().get_config_value(&Key::Checksum);
            assert_eq!(found.as_deref(), expected, "{variables}");
        }
    }
}
