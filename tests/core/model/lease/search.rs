//! Searches all sequences of events within a budget.

use rendezvip_lease::Rule;
use stateright::{Checker, HasDiscoveries, Model, Property};

use super::cluster::{Budget, Cluster};
use super::events::{Event, Fault, Kind};

/// A bound on one search. A field that the fingerprint does not know can make it endless.
const MOST_STEPS: usize = 10_000_000;

const ONE_ANSWERS: &str = "one node answers";
pub(super) const TAKEN_OVER: &str = "another node takes over";
pub(super) const VOTERS_CHANGED: &str = "a node answers under other voters";
pub(super) const WON: &str = "a node answers as the winner of a tie";
pub(super) const BORROWED: &str = "a node answers with the vote of its peer";

/// The events that may happen to a cluster.
#[derive(Clone)]
pub(super) struct World {
    pub size: usize,
    pub has_server: bool,
    /// What has happened to the cluster at rest before the search begins.
    pub given: fn(&mut Cluster),
    /// The faults that may begin and end. Other given faults last.
    pub faults: Vec<Fault>,
    pub requests: &'static [Kind],
    pub budget: Budget,
    pub without: &'static [Rule],
}

impl Model for World {
    type State = Cluster;
    type Action = Event;

    fn init_states(&self) -> Vec<Cluster> {
        let mut cluster = Cluster::at_rest(self.size, self.has_server, self.without);
        (self.given)(&mut cluster);
        assert!(!cluster.had_two_owners, "the search has nothing left to find");
        cluster.budget = self.budget;
        vec![cluster.with_fingerprint()]
    }

    fn actions(&self, state: &Cluster, events: &mut Vec<Event>) {
        if state.had_two_owners {
            return;
        }
        let faults = self.faults.iter().copied();
        if state.budget.faults > 0 {
            events.extend(faults.clone().filter(|it| state.can_suffer(*it)).map(Event::Befalls));
        }
        if state.budget.requests > 0 {
            for (node, kind) in
                (0..self.size).flat_map(|node| self.requests.iter().map(move |it| (node, *it)))
            {
                events
                    .extend(state.requests(node, kind).into_iter().map(|it| Event::Asks(node, it)));
            }
        }
        events.extend(faults.filter(|it| state.can_end(*it)).map(Event::Ends));
        events.push(Event::Tick);
    }

    fn next_state(&self, state: &Cluster, event: Event) -> Option<Cluster> {
        let mut next = state.clone();
        next.budget.faults -= u32::from(matches!(event, Event::Befalls(_)));
        next.budget.requests -= u32::from(matches!(event, Event::Asks(..)));
        next.apply(&event);
        Some(next.with_fingerprint())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_ANSWERS, |_, state: &Cluster| !state.had_two_owners),
            Property::sometimes(TAKEN_OVER, |_, state: &Cluster| {
                state.answers(1) || state.answers(2)
            }),
            Property::sometimes(VOTERS_CHANGED, |_, state: &Cluster| {
                let voters =
                    state.owner().and_then(|it| it.accepted()).map(|it| it.configuration());
                voters.is_some_and(|it| it.next.is_none() && it.current.len() < state.size)
            }),
            Property::sometimes(WON, |_, state: &Cluster| {
                state.owner().is_some_and(|it| it.won_with().is_some())
            }),
            Property::sometimes(BORROWED, |_, state: &Cluster| {
                state.owner().is_some_and(|it| it.decides_alone() && it.won_with().is_none())
            }),
        ]
    }
}

impl World {
    /// Three voters at rest, to which nothing happens yet.
    pub(super) fn trio() -> Self {
        Self {
            size: 3,
            has_server: false,
            given: |_| (),
            faults: Vec::new(),
            requests: &[],
            budget: Budget::default(),
            without: &[],
        }
    }

    /// Two voters and a git server.
    pub(super) fn pair() -> Self {
        Self { size: 2, has_server: true, ..Self::trio() }
    }

    pub(super) fn given(self, given: fn(&mut Cluster)) -> Self {
        Self { given, ..self }
    }

    /// Allows so many of these faults.
    pub(super) fn faults(self, most: u32, faults: Vec<Fault>) -> Self {
        Self { faults, budget: Budget { faults: most, ..self.budget }, ..self }
    }

    /// Allows so many requests of these kinds.
    pub(super) fn requests(self, most: u32, requests: &'static [Kind]) -> Self {
        Self { requests, budget: Budget { requests: most, ..self.budget }, ..self }
    }

    /// Tries everything. No two nodes answer, and each expected event does happen.
    pub(super) fn holds(self, what: &str, happens: &[&str]) {
        let budget = self.budget;
        let checker = self
            .checker()
            .finish_when(HasDiscoveries::AnyFailures)
            .target_state_count(MOST_STEPS)
            .spawn_dfs()
            .join();
        let found = checker.discoveries();
        if let Some(path) = found.get(ONE_ANSWERS) {
            panic!("{what}: two nodes answer:{}", story(path.clone().into_vec()));
        }
        assert!(checker.state_count() < MOST_STEPS, "{what}: the search does not end");
        println!("{what}, {budget:?}: {} states", checker.unique_state_count());
        for one in happens {
            assert!(found.contains_key(one), "{what}: this never happens: {one}");
        }
    }

    /// The world has one owner, but two without these rules.
    pub(super) fn needs(self, without: &'static [Rule]) {
        self.clone().holds(&format!("with {without:?}"), &[]);
        let checker = Self { without, ..self }.checker();
        let checker = checker.finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        let path = checker.discovery(ONE_ANSWERS);
        let states = checker.unique_state_count();
        let path =
            path.unwrap_or_else(|| panic!("without {without:?}, {states} states have one owner"));
        println!("without {without:?}, after {states} states:{}", story(path.into_vec()));
    }
}

fn story(path: Vec<(Cluster, Option<Event>)>) -> String {
    let tell = |(state, event): &(Cluster, Option<Event>)| match event {
        Some(event) => format!("{state:?}\n  {event:?}"),
        None => format!("{state:?}"),
    };
    path.iter().map(tell).collect()
}
