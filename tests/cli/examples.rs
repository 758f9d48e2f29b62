//! Every example is valid, without a warning.

use crate::{rendezvip, top};

#[test]
fn examples_are_valid_without_warnings() {
    let mut examples = 0;
    for entry in std::fs::read_dir(top().join("examples")).expect("there are examples").flatten() {
        if !entry.path().is_dir() {
            continue;
        }
        examples += 1;
        assert!(
            entry.path().join("README.md").is_file(),
            "{} has no README.md",
            entry.path().display()
        );
        let output = rendezvip().arg("validate").arg(entry.path()).output().expect("it runs");
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(
            output.status.success() && stdout.starts_with("fine: ") && !stdout.contains("warning"),
            "{stdout}"
        );
    }
    assert!(examples >= 4);
}

/// Apart from its check, each pool in docs/choose.md is the one that `init` writes for two hosts.
#[test]
fn chosen_pools_match_init() {
    let page = std::fs::read_to_string(top().join("docs/choose.md")).expect("the page exists");
    let pools: Vec<&str> = page.split("```").filter_map(|it| it.strip_prefix("yaml\n")).collect();
    let choices = [
        ("proxy", "--vips 10.99.0.100 --active-active"),
        ("broker", "--vips 10.99.0.101 --active-standby"),
        ("database", "--vips 10.99.0.102 --single-instance --witness c=10.99.0.12"),
    ];
    assert_eq!(pools.len(), choices.len());
    for (pool, (name, flags)) in pools.into_iter().zip(choices) {
        let directory = tempfile::tempdir().expect("a directory");
        let run = |arguments: &str| {
            let output =
                rendezvip().current_dir(&directory).args(arguments.split(' ')).output().unwrap();
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).expect("stdout is UTF-8")
        };
        let nodes = "a=10.99.0.10,b=10.99.0.11";
        run(&format!("init vips --keys keys --nodes {nodes} --pool {name} {flags}"));
        // The verdict contains the digest of the settings.
        let verdict = run("validate vips");

        let file = directory.path().join(format!("vips/pools/{name}.yaml"));
        let unchecked: Vec<&str> = pool.lines().filter(|line| !line.contains("health:")).collect();
        std::fs::write(&file, unchecked.join("\n")).expect("the pool is written");
        assert_eq!(run("validate vips"), verdict, "{name}");

        std::fs::write(&file, pool).expect("the pool is written");
        assert!(!run("validate vips").contains("warning"), "{name}");
    }
}
