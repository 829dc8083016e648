//! How the programs tell that they, or a node, are a development build.

/// This build's version. That of a development build has the SemVer build metadata `dev`: `1.2.3+dev`.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), env!("RAFTKV_BUILD_METADATA"));

/// The most programs that a notice names.
const NAMES_SHOWN: usize = 5;

/// Of these pairs of a name and a version, the names with a development build.
pub fn in_development<'a>(programs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Vec<String> {
    let slow = programs.into_iter().filter(|(_, version)| version.ends_with("+dev"));
    slow.map(|(name, _)| name.to_owned()).collect()
}

/// Says that these programs are slow, and how to get fast ones. `None` if there are none.
pub fn notice(names: &[String]) -> Option<String> {
    let shown = match names.len() {
        0 => return None,
        1..=NAMES_SHOWN => names.join(", "),
        all => format!("{} and {} more", names[..NAMES_SHOWN].join(", "), all - NAMES_SHOWN),
    };
    Some(format!(
        "development build ({shown}): several times slower than the optimised one. To measure or \
         deploy, use `make run PROFILE=release`, or `make build` and the programs in target/release"
    ))
}

/// The [`notice`] for the running program.
pub fn own_notice(name: &str) -> Option<String> {
    notice(&in_development([(name, VERSION)]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_names_a_few_development_builds_and_no_others() {
        assert_eq!(notice(&in_development([("old", "0.2.0"), ("down", "")])), None);
        let mixed = notice(&in_development([("a", "0.3.0"), ("b", "0.3.0+dev")])).unwrap();
        assert!(mixed.contains("(b)"), "{mixed}");
        let many = notice(&in_development([("a", "0.3.0+dev"); 100])).unwrap();
        assert!(many.contains("(a, a, a, a, a and 95 more)"), "{many}");
    }
}
