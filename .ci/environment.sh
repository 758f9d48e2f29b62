# The variables and directories that all steps share.

export DEBIAN_FRONTEND=noninteractive CARGO_TERM_COLOR=never CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0} INSTA_UPDATE=no
# Optimising libgit2 takes longer than the tests gain from it.
export CFLAGS=${CFLAGS:--O0}
# With one codegen unit, the core compiles for a third longer, but the simulations run faster.
export CARGO_PROFILE_DEV_CODEGEN_UNITS=${CARGO_PROFILE_DEV_CODEGEN_UNITS:-1}
target=${CARGO_TARGET_DIR:-$PWD/target}
export CARGO_TARGET_DIR=$target
ci=$target/ci          # all files of the steps
log=$ci/log            # the output of each step
venv=$ci/venv
rendezvip=$ci/program/rendezvip
export PATH=$PATH:$ci/prometheus/usr/bin
# An ordinary user runs the test binaries.
umask 022
mkdir -p "$log"

last_release=$target/released/c331d11/rendezvip
# An optional cache of earlier builds, outside the clone. A release whose `rendezvip-COMMIT.xz` is not there is built from
# the clone's history, which takes some minutes.
released_cache=../shared/released
