//! The nodes that one node can count on, by the vitals of all.

use std::collections::BTreeMap;

use raft_kv_peer::Vitals;

/// The nodes among `others` whose links with `me` are steady.
///
/// If no two of the others have *clean* links, which are neither unsteady nor lossy, all of them count. The fault is
/// then not this node's. Where all links lose packets alike, chance decides which are unsteady at the moment.
///
/// `unheard` are the remaining members. A node whose links keep breaking often lacks the vitals of one. It stays
/// cut off meanwhile, if another node says that it has a clean link to that member.
pub(super) fn steady<'a>(
    me: (&String, &Vitals),
    others: &'a BTreeMap<String, Vitals>,
    unheard: &[&String],
) -> Vec<&'a String> {
    let are_steady = |(one, its): (&String, &Vitals), (other, theirs): (&String, &Vitals)| {
        one != other && !its.unsteady_links.contains(other) && !theirs.unsteady_links.contains(one)
    };
    let are_clean = |(one, its): (&String, &Vitals), (other, theirs): (&String, &Vitals)| {
        one != other && has_clean_link(its, other) && has_clean_link(theirs, one)
    };
    let reaches_unheard = |its: &Vitals| {
        unheard
            .iter()
            .any(|node| has_clean_link(its, node) && !its.broken_links.contains_key(*node))
    };
    let has_clean_pair = others.iter().any(|one| others.iter().any(|other| are_clean(one, other)))
        || (me.1.is_cut_off && others.values().any(reaches_unheard));
    let counted = others.iter().filter(|other| !has_clean_pair || are_steady(me, *other));
    counted.map(|(node, _)| node).collect()
}

fn has_clean_link(from: &Vitals, to: &str) -> bool {
    !from.unsteady_links.iter().chain(&from.lossy_links).any(|node| node == to)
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
        steady((&"a".to_owned(), &vitals(a)), &others, &[])
            .into_iter()
            .map(String::as_str)
            .collect()
    }

    #[test]
    fn a_link_that_breaks_in_either_direction_does_not_count_unless_all_links_do() {
        assert_eq!(counted(["", "", ""]), "bc");
        assert_eq!(counted(["b", "", ""]), "c");
        assert_eq!(counted(["", "a", "a"]), "");
        assert_eq!(counted(["bc", "ac", "ab"]), "bc");
    }

    #[test]
    fn a_node_is_not_cut_off_while_the_others_lose_packets_too() {
        let [a, b, c] = ["a", "b", "c"].map(String::from);
        let own = Vitals { unsteady_links: vec![b.clone(), c.clone()], ..Vitals::default() };
        let counted = |lossy: &String| {
            let its = Vitals { lossy_links: vec![lossy.clone()], ..Vitals::default() };
            let others = BTreeMap::from([(b.clone(), its), (c.clone(), Vitals::default())]);
            steady((&a, &own), &others, &[]).len()
        };
        assert_eq!([counted(&a), counted(&c)], [0, 2]);
    }

    #[test]
    fn a_node_stays_cut_off_while_it_hears_only_one_of_two_steady_nodes() {
        let [a, b, c] = ["a", "b", "c"].map(String::from);
        let counts_on_b = |is_cut_off: bool, its: Vitals| {
            let own = Vitals { is_cut_off, unsteady_links: vec![b.clone()], ..Vitals::default() };
            let others = BTreeMap::from([(b.clone(), its)]);
            steady((&a, &own), &others, &[&c]).len() == 1
        };
        assert!(!counts_on_b(true, Vitals::default()));
        assert!(counts_on_b(false, Vitals::default()), "c may have just died");
        let broken_links = BTreeMap::from([(c.clone(), String::new())]);
        assert!(counts_on_b(true, Vitals { broken_links, ..Vitals::default() }), "c is dead");
    }
}
