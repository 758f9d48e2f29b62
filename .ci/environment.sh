# The variables and directories that all steps share.

export DEBIAN_FRONTEND=noninteractive CARGO_TERM_COLOR=never INSTA_UPDATE=no
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
target=${CARGO_TARGET_DIR:-$PWD/target}
export CARGO_TARGET_DIR=$target
ci=$target/ci              # all files of the steps
gate=$ci/gate/$version     # the gate's results
venv=$ci/venv
rendezvip=$ci/program/rendezvip
export PATH=$PATH:$ci/prometheus/usr/bin
# An ordinary user runs the tests.
umask 022
mkdir -p "$ci"

last_release=$target/released/7fca61b/rendezvip
# An optional cache of earlier builds, outside the clone. A release whose `rendezvip-COMMIT.xz` is not there is built from
# the clone's history, which takes some minutes.
released_cache=../shared/released
