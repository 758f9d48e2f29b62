#!/bin/sh
# Fails if the uninstall step would stop the daemons and then remove nothing.
set -eu
if ! rendezvip purge --help >/dev/null; then
    echo "error: this image cannot run 'rendezvip purge', which the uninstall step needs"
    echo "  = help: set the value image to version 0.4.0 or later"
    exit 1
fi
