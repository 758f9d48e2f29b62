//! Borders as a team meets them: in `validate`, `plan` and `vip add`.

use crate::edits::{example, refused};
use crate::home::Home;

fn repository() -> Home {
    let home = example("teams");
    home.run("git init -q -b main && git add . && git commit -qm first");
    home
}

#[test]
fn team_adds_its_next_address() {
    let home = repository();
    let printed = home.run("cd teams/shop && rendezvip vip add --name cart.example.com");
    assert!(printed.contains("Picked 10.99.0.130.") && printed.contains("cd ../..\n"), "{printed}");
    assert!(home.read("teams/shop/shop.yaml").contains("10.99.0.130: cart.example.com"));

    let printed = refused(&home, "vip add 10.99.0.145 --repo teams/shop");
    assert!(printed.contains("teams/shop/shop.yaml") && printed.contains("RV0230"), "{printed}");
    assert!(refused(&home, "vip add --pool dns --repo teams/shop").contains("--pool: shop\n"));
    assert!(refused(&home, "vip add --pool dns").contains("the address is missing"));
}

#[test]
fn commands_in_a_border_read_its_cluster() {
    let home = repository();
    assert!(home.run("cd teams/shop && rendezvip plan --base main").contains("no VIP moves"));
    home.run("sed -i s/144/182/ teams/mail/mail.yaml");
    for command in ["validate", "plan"] {
        let printed = refused(&home, &format!("{command} teams/mail"));
        assert!(printed.contains("RV0230") && !printed.contains("RV0201"), "{printed}");
    }
}

#[test]
fn first_address_creates_the_pool() {
    let home = repository();
    let printed = home.run("rm teams/mail/mail.yaml && cd teams/mail && rendezvip vip add");
    assert!(printed.contains("Created teams/mail/mail.yaml"), "{printed}");
    assert!(printed.contains("1 VIP is added") && !printed.contains("Spread"), "{printed}");
    home.run("cd teams/mail && for _ in 1 2 3 4 5 6 7; do rendezvip vip add; done");
    let printed = refused(&home, "vip add --repo teams/mail");
    assert!(printed.contains("border mail has no free address in 10.99.0.144-"), "{printed}");
}

#[test]
fn included_team_finds_its_cluster() {
    let home = repository();
    home.run(
        "mkdir lab && mv cluster.yaml nodes pools lab && \
         sed -i 's|teams/|../teams/|; s|^spec:|&\\n  include: [../teams]|' lab/cluster.yaml",
    );
    assert!(home.run("cd teams/mail && rendezvip vip add").contains("Picked 10.99.0.145."));
    home.run("sed -i s/144/53/ teams/mail/mail.yaml");
    for directory in [".", "lab"] {
        assert!(refused(&home, &format!("validate {directory}")).contains("RV0230"));
    }
}

/// The team could write anything into the file, and no node would take it for the team's.
#[test]
fn link_into_a_border_is_refused() {
    let home = repository();
    home.run(
        "mv nodes/edge-c.yaml teams/shop/c.txt && ln -s ../teams/shop/c.txt nodes/edge-c.yaml && \
         git add -A && git commit -qm link",
    );
    for command in ["validate", "plan --revision HEAD"] {
        let printed = refused(&home, command);
        assert!(printed.contains("link leads into the directory of a team"), "{printed}");
    }
}

#[test]
fn plan_names_a_changed_border() {
    let home = repository();
    home.run("sed -i s/151/159/ cluster.yaml");
    insta::assert_snapshot!(home.run("rendezvip plan --base main"));
    let comment = home.run("rendezvip plan --base main --format markdown");
    assert!(comment.contains("the borders change") && !comment.contains("Owners"), "{comment}");
}
