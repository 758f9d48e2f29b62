//! Three sites in one repository: nine nodes on three segments, all with the same node file.

use std::time::Duration;

use git2::Oid;
use rendezvip_lab::now;
use rendezvip_stage::cluster::{Cluster, Layout};
use rendezvip_stage::stage::Stage;
use rendezvip_status::ConditionType;
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::revision::Revision;
use rendezvip_types::time::Instant;

use crate::in_an_idle_lab;
use crate::support::stages::{PATIENCE, moves, one_claimant, settle, within};

/// The names of the clusters, which are their folders, too. The nodes are called `staging-a` and so
/// on.
pub(crate) const SITES: [&str; 3] = ["staging", "berlin", "paris"];

const DNS: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: dns}\nspec: {activeActive: true, addresses: [10.99.0.53]}\n";

/// Three clusters, each on a segment of its own, that follow one repository.
pub(crate) struct Sites {
    /// In the order of [`SITES`].
    pub each: Vec<Stage>,
}

impl Sites {
    /// Pushes the manifests of all sites, starts the nine daemons, and waits until every VIP is
    /// served. Each site has a pool `web`, and all include `common/`, which has a pool `dns`.
    /// `spec` has more lines for the `spec` of a site's Cluster.
    pub(crate) fn start(spec: impl Fn(&str) -> String) -> Self {
        let mut each: Vec<Stage> = Vec::new();
        let mut files = vec![("common/dns.yaml".to_owned(), DNS.to_owned())];
        for site in SITES {
            let names = ["a", "b", "c"].map(|node| format!("{site}-{node}"));
            let names = names.each_ref().map(String::as_str);
            // No stall of this machine moves a VIP.
            let heartbeat = Some(Duration::from_millis(500));
            let layout = Layout { site: Some(site.to_owned()), heartbeat, ..Layout::default() };
            let cluster = match each.first() {
                None => Cluster::new(&names, layout),
                Some(first) => Cluster::following(first.cluster.repository.clone(), &names, layout),
            };
            let stage = Stage::with(cluster.unwrap()).unwrap();
            let mut base = stage.cluster.base_manifests();
            base[0].1 += &format!("  include: [../common]\n{}", spec(site));
            files.extend(base);
            files.push((format!("{site}/pools/web.yaml"), web("10.99.0.100-10.99.0.103")));
            each.push(stage);
        }
        let mut sites = Self { each };
        sites.push(
            "Three sites",
            &files.iter().map(|(path, text)| (&**path, &**text)).collect::<Vec<_>>(),
        );
        for stage in &mut sites.each {
            stage.replan().unwrap();
            stage.start_all().unwrap();
        }
        sites.each.iter_mut().for_each(settle);
        sites
    }

    /// Commits and pushes.
    pub(crate) fn push(&self, message: &str, files: &[(&str, &str)]) -> Oid {
        self.each[0].cluster.repository.push(message, files).unwrap()
    }

    /// Lets every node fetch now, as a webhook does.
    pub(crate) fn fetch(&self) {
        for stage in &self.each {
            stage.names().iter().for_each(|name| _ = stage.command(name, &["reconcile"]).unwrap());
        }
    }

    /// Waits until the status of a site fulfils a condition.
    #[track_caller]
    pub(crate) fn wait(&mut self, site: &str, condition: impl Fn(&Snapshot) -> bool) -> Snapshot {
        let stage = self.site(site);
        let first = &stage.names()[0];
        match stage.cluster.wait_status(first, PATIENCE, condition) {
            Some(status) => status,
            None => panic!(
                "{site}: {:?}\n{}",
                stage.cluster.status(first).map(|it| it.conditions),
                stage.logs()
            ),
        }
    }

    /// The same for what takes a minute at most, such as the confirmation of a soak time.
    #[track_caller]
    pub(crate) fn wait_long(
        &mut self,
        site: &str,
        condition: impl Fn(&Snapshot) -> bool,
    ) -> Snapshot {
        for _ in 0..8 {
            self.fetch();
            let stage = self.site(site);
            let status =
                stage.cluster.wait_status(&stage.names()[0], Duration::from_secs(10), &condition);
            if let Some(status) = status {
                return status;
            }
        }
        self.wait(site, condition)
    }

    /// The stage of a site.
    pub(crate) fn site(&mut self, site: &str) -> &mut Stage {
        let index = SITES.iter().position(|name| *name == site).expect("a site");
        &mut self.each[index]
    }

    /// No VIP of any site has moved or had two owners since `start`.
    #[track_caller]
    pub(crate) fn nothing_moved(&self, start: Instant) {
        for (site, stage) in SITES.iter().zip(&self.each) {
            stage.watch();
            one_claimant(stage, start);
            assert_eq!(moves(stage, start), [].into(), "{site}");
            assert!(
                within(PATIENCE, || stage.claimed() == *stage.wanted()),
                "{site}: {:?}",
                stage.claimed()
            );
        }
    }
}

/// A pool of a site.
pub(crate) fn web(addresses: &str) -> String {
    format!(
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web}}\nspec: {{activeActive: true, addresses: [{addresses}]}}\n"
    )
}

/// Whether the cluster runs this commit.
pub(crate) fn runs(commit: Oid) -> impl Fn(&Snapshot) -> bool {
    move |status| {
        let running = status.revision.as_ref().and_then(Revision::commit);
        running.is_some_and(|running| running.0 == commit.as_bytes())
    }
}

#[test]
#[ignore = "long: takes about 10 s"]
fn nine_nodes_of_three_sites_share_a_repository() {
    in_an_idle_lab(|| {
        let mut sites = Sites::start(|_| String::new());
        let file = |stage: &Stage, name: &str| {
            std::fs::read_to_string(stage.cluster.config(name)).unwrap().replace(name, "NODE")
        };
        let files = sites
            .each
            .iter()
            .flat_map(|stage| stage.names().into_iter().map(|name| file(stage, &name)));
        assert_eq!(
            files.collect::<std::collections::BTreeSet<_>>().len(),
            1,
            "all node files are the same"
        );

        // A change of the shared folder reaches all sites.
        let more = sites.push(
            "Another resolver",
            &[("common/dns.yaml", &DNS.replace(".53]", ".53-10.99.0.54]"))],
        );
        sites.fetch();
        for site in SITES {
            sites.wait(site, runs(more));
            let stage = sites.site(site);
            stage.replan().unwrap();
            assert_eq!(stage.vips().len(), 6);
            settle(stage);
        }

        // A mistake at one site stops only that site, and costs nobody a VIP.
        let start = now();
        let bad =
            sites.push("A mistake in Paris", &[("paris/pools/web.yaml", &web("10.99.0.1000"))]);
        sites.fetch();
        sites.wait("staging", runs(bad));
        sites.wait("berlin", runs(bad));
        let says = |text: &'static str| {
            move |status: &Snapshot| {
                let mut stalled =
                    status.conditions.iter().filter(|it| it.kind == ConditionType::Stalled);
                stalled.any(|it| it.message.contains(text))
            }
        };
        let status = sites.wait("paris", says("paris/pools/web.yaml:4:"));
        assert!(runs(more)(&status), "{:?}", status.revision);

        // One in the shared folder names the shared file at every site.
        let typo = DNS.replace("spec: {", "spec: {adresses: [], ");
        sites.push(
            "A mistake for all",
            &[
                ("common/dns.yaml", &typo),
                ("paris/pools/web.yaml", &web("10.99.0.100-10.99.0.103")),
            ],
        );
        sites.fetch();
        for site in SITES {
            sites.wait(site, says("common/dns.yaml:4:"));
        }

        // A site moves to another folder.
        let names = sites.site("berlin").names();
        let clone = sites.each[0].cluster.repository.clone_dir().to_owned();
        std::fs::create_dir(clone.join("germany")).unwrap();
        std::fs::rename(clone.join("berlin"), clone.join("germany/berlin")).unwrap();
        let cluster = std::fs::read_to_string(clone.join("germany/berlin/cluster.yaml")).unwrap();
        let cluster = cluster.replace("../common", "../../common");
        let dns = DNS.replace(".53]", ".53-10.99.0.54]");
        let moved = sites.push(
            "Berlin moves",
            &[("germany/berlin/cluster.yaml", &cluster), ("common/dns.yaml", &dns)],
        );
        sites.fetch();
        for site in SITES {
            sites.wait(site, runs(moved));
        }
        assert_eq!(sites.site("berlin").names(), names);
        sites.nothing_moved(start);
    });
}

/// The reason why the newest commit waits, once a node has asked.
fn waits_for(text: &str) -> impl Fn(&Snapshot) -> bool {
    move |status| {
        let sentence = status.rollout.as_ref().and_then(|rollout| rollout.sentence(None));
        sentence.is_some_and(|sentence| {
            sentence.starts_with("waits for staging: ") && sentence.contains(text)
        })
    }
}

/// Staging runs each commit first. What fails there reaches nobody else. A minute long, as staging
/// confirms a soak time at its next look at the status branch, and that is the way of a commit that
/// no shorter test goes.
#[test]
#[ignore = "long: takes about 65 s"]
fn commit_walks_from_site_to_site() {
    in_an_idle_lab(|| {
        let follows = "  rollout: {after: [staging], soak: 10s}\n";
        let mut sites =
            Sites::start(|site| if site == "staging" { String::new() } else { follows.to_owned() });
        let others = ["berlin", "paris"];

        let more = sites.push(
            "Another resolver",
            &[("common/dns.yaml", &DNS.replace(".53]", ".53-10.99.0.54]"))],
        );
        sites.fetch();
        for site in others {
            assert!(!runs(more)(&sites.wait(site, waits_for(""))), "{site} waits");
        }
        sites.wait("staging", runs(more));
        for site in others {
            sites.wait_long(site, runs(more));
        }
        for site in SITES {
            let stage = sites.site(site);
            stage.replan().unwrap();
            settle(stage);
        }

        // No node has the interface, so nobody serves this VIP.
        let start = now();
        let lost = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: lost}\nspec: {activeActive: true, addresses: [10.99.0.60], \
                    interfaces: [eth9]}\n";
        let bad = sites.push("An address that nobody can serve", &[("common/lost.yaml", lost)]);
        sites.fetch();
        sites.wait("staging", runs(bad));
        for site in others {
            let status = sites.wait_long(site, waits_for("10.99.0.60"));
            assert!(runs(more)(&status), "{site}: {:?}", status.revision);
        }
        // A person takes it back, and nobody has to wait for that.
        let back = sites.push("Take it back", &[("common/lost.yaml", "")]);
        sites.fetch();
        sites.wait("staging", runs(back));
        for site in others {
            sites.wait(site, runs(back));
        }
        sites.nothing_moved(start);
    });
}
