//! Answers whether a commit is an ancestor of the running one, for `rendezvip wait`. Git is asked
//! once for each pair, not for each request.
//!
//! In: pairs of commits, git's answers. Out: yes, no, or not known yet. Not here: git (`git`), the
//! requests (`http`).

use std::collections::BTreeMap;
use std::time::Duration;

use rendezvip_types::revision::CommitHash;
use rendezvip_types::time::Instant;

/// Maximum number of queries that wait for git, so that fetches are not delayed.
const MAX_PENDING: usize = 2;
/// Maximum number of answers in the cache.
const MAX_CACHED: usize = 64;
/// Lifetime of a negative answer: the commit may not be fetched yet.
const NEGATIVE_LIFETIME: Duration = Duration::from_secs(2);
/// A query without an answer is dropped after this time. Git jobs are killed earlier.
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct Query {
    id: u64,
    /// The time of the query, or of its answer.
    at: Instant,
    answer: Option<bool>,
}

/// The cache.
#[derive(Debug, Default)]
pub(crate) struct AncestryCache {
    last_id: u64,
    queries: BTreeMap<(String, CommitHash), Query>,
}

impl AncestryCache {
    /// Whether the commit whose hash starts with `ancestor` is an ancestor of `descendant`. If that
    /// is not known, `ask_git` starts a query with the given id and returns whether git accepted
    /// it.
    pub(crate) fn is_ancestor(
        &mut self,
        now: Instant,
        ancestor: String,
        descendant: CommitHash,
        ask_git: impl FnOnce(u64, String) -> bool,
    ) -> Option<bool> {
        self.queries.retain(|_, query| match query.answer {
            Some(true) => true,
            Some(false) => now.since(query.at) < NEGATIVE_LIFETIME,
            None => now.since(query.at) < QUERY_TIMEOUT,
        });
        if let Some(query) = self.queries.get(&(ancestor.clone(), descendant)) {
            return query.answer;
        }
        let pending = self.queries.values().filter(|query| query.answer.is_none()).count();
        if pending >= MAX_PENDING {
            return None;
        }
        if self.queries.len() >= MAX_CACHED {
            self.queries.retain(|_, query| query.answer.is_none());
        }
        self.last_id += 1;
        if ask_git(self.last_id, ancestor.clone()) {
            self.queries
                .insert((ancestor, descendant), Query { id: self.last_id, at: now, answer: None });
        }
        None
    }

    /// Takes git's answer. `None` means that git failed, and the next request asks again.
    pub(crate) fn answer(&mut self, now: Instant, id: u64, answer: Option<bool>) {
        match answer {
            Some(_) => {
                if let Some(query) = self.queries.values_mut().find(|query| query.id == id) {
                    query.answer = answer;
                    query.at = now;
                }
            }
            None => self.queries.retain(|_, query| query.id != id),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: CommitHash = CommitHash([7; 20]);

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    #[test]
    fn only_negative_answers_expire() {
        let mut cache = AncestryCache::default();
        assert_eq!(cache.is_ancestor(at(0), "abcd".into(), HEAD, |id, _| id == 1), None);
        assert_eq!(
            cache.is_ancestor(at(0), "abcd".into(), HEAD, |_, _| panic!("asked twice")),
            None
        );
        cache.answer(at(1), 1, Some(false));
        assert_eq!(
            cache.is_ancestor(at(1), "abcd".into(), HEAD, |_, _| panic!("cached")),
            Some(false)
        );
        assert_eq!(cache.is_ancestor(at(4), "abcd".into(), HEAD, |_, _| true), None);
        cache.answer(at(4), 2, Some(true));
        assert_eq!(
            cache.is_ancestor(at(4_000), "abcd".into(), HEAD, |_, _| panic!("cached")),
            Some(true)
        );
    }

    #[test]
    fn queries_and_cache_are_limited() {
        let mut cache = AncestryCache::default();
        let mut asked = 0;
        for number in 0..1000 {
            cache.is_ancestor(at(0), format!("{number:04}"), HEAD, |_, _| {
                asked += 1;
                true
            });
        }
        assert_eq!(asked, MAX_PENDING);
        for number in 0..1000_u64 {
            let mut query = 0;
            cache.is_ancestor(at(100), format!("{number:04}"), HEAD, |id, _| {
                query = id;
                true
            });
            cache.answer(at(100), query, Some(true));
        }
        assert!(cache.queries.len() <= MAX_CACHED);
    }

    #[test]
    fn failed_query_is_repeated() {
        let mut cache = AncestryCache::default();
        cache.is_ancestor(at(0), "abcd".into(), HEAD, |_, _| true);
        cache.answer(at(1), 1, None);
        let mut asked = false;
        cache.is_ancestor(at(1), "abcd".into(), HEAD, |_, _| {
            asked = true;
            true
        });
        assert!(asked);
    }
}
