//! The nodes that one node can count on, by the vitals of all.

use std::collections::BTreeMap;

use raft_kv_peer::Vitals;

/// The nodes among `others` whose links with `me` are steady.
///
/// If no two of the others have steady links either, all of them count. The fault is then not this node's, and
/// every node would be unready for long after the network has recovered.
pub(super) fn steady<'a>(
    me: (&String, &Vitals),
    others: &'a BTreeMap<String, Vitals>,
) -> Vec<&'a String> {
    let are_steady = |(one, its): (&String, &Vitals), (other, theirs): (&String, &Vitals)| {
        one != other && !its.unsteady_links.contains(other) && !theirs.unsteady_links.contains(one)
    };
    let has_steady_pair =
        others.iter().any(|one| others.iter().any(|other| are_steady(one, other)));
    let counted = others.iter().filter(|other| !has_steady_pair || are_steady(me, *other));
    counted.map(|(node, _)| node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The nodes that `a` counts on. Each letter of a node's text names a link of its own that keeps breaking.
    fn counted([a, b, c]: [&str; 3]) -> String {
        let vitals = |links: &str| Vitals {
            unsteady_links: links.chars().map(String::from).collect(),
            ..Vitals::default()
        };
        let others = BTreeMap::from([("b".to_owned(), vitals(b)), ("c".to_owned(), vitals(c))]);
        steady((&"a".to_owned(), &vitals(a)), &others).into_iter().map(String::as_str).collect()
    }

    #[test]
    fn a_link_that_breaks_in_either_direction_does_not_count_unless_all_links_do() {
        assert_eq!(counted(["", "", ""]), "bc");
        assert_eq!(counted(["b", "", ""]), "c");
        assert_eq!(counted(["", "a", "a"]), "");
        assert_eq!(counted(["bc", "ac", "ab"]), "bc");
    }
}
