//! The parsers of the WHATWG URL Standard. The library converts international host names beforehand.

use url::{Url, form_urlencoded, quirks};

/// In the order of `PARTS` in the library's `url.ts`.
fn parts(url: &Url) -> Vec<String> {
    let parts = [
        quirks::href(url),
        &quirks::origin(url),
        quirks::protocol(url),
        quirks::username(url),
        quirks::password(url),
        quirks::host(url),
        quirks::hostname(url),
        quirks::port(url),
        quirks::pathname(url),
        quirks::search(url),
        quirks::hash(url),
    ];
    parts.map(str::to_owned).into()
}

pub fn parse(text: String, base: Option<String>) -> Option<Vec<String>> {
    let base = base.as_deref().map(Url::parse).transpose().ok()?;
    Some(parts(&Url::options().base_url(base.as_ref()).parse(&text).ok()?))
}

/// `None` if the part cannot have this value.
pub fn change(href: String, part: String, value: String) -> Option<Vec<String>> {
    let url = &mut Url::parse(&href).ok()?;
    match &*part {
        "protocol" => quirks::set_protocol(url, &value).ok()?,
        "username" => quirks::set_username(url, &value).ok()?,
        "password" => quirks::set_password(url, &value).ok()?,
        "host" => quirks::set_host(url, &value).ok()?,
        "hostname" => quirks::set_hostname(url, &value).ok()?,
        "port" => quirks::set_port(url, &value).ok()?,
        "pathname" => quirks::set_pathname(url, &value),
        "search" => quirks::set_search(url, &value),
        "hash" => quirks::set_hash(url, &value),
        _ => return None,
    }
    Some(parts(url))
}

pub fn parse_form(text: String) -> Vec<Vec<String>> {
    let pairs = form_urlencoded::parse(text.as_bytes()).into_owned();
    pairs.map(|(name, value)| vec![name, value]).collect()
}

pub fn write_form(pairs: Vec<Vec<String>>) -> String {
    let pairs = pairs.iter().map(|pair| (&pair[0], &pair[1]));
    form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
}
