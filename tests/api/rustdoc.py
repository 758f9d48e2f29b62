"""Runs rustdoc on the library crates of a workspace, and returns its JSON.

rustdoc reads the libraries that `cargo test` builds. `cargo doc` would check all crates a second time.
"""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

Json = Any


def cargo(workspace: Path, *arguments: str) -> str:
    return subprocess.run(["cargo", *arguments], cwd=workspace, check=True, stdout=subprocess.PIPE, text=True).stdout


def build(workspace: Path) -> tuple[dict[str, Json], dict[str, dict[str, str]]]:
    """Builds the libraries. Returns, by package, cargo's message about the library and the variables that the build script sets."""
    output = cargo(workspace, "build", "--locked", "--quiet", "--workspace", "--lib", "--profile=test",
                   "--message-format=json-render-diagnostics")
    messages = [json.loads(line) for line in output.splitlines()]
    variables = {message["package_id"]: dict(message["env"]) for message in messages if message["reason"] == "build-script-executed"}
    artifacts = [message for message in messages if message["reason"] == "compiler-artifact" and message["target"]["kind"] != ["custom-build"]]
    # Build scripts have their own copy of some dependencies, with fewer features. The last copy wins.
    artifacts.sort(key=lambda artifact: len(artifact["features"]))
    return {artifact["package_id"]: artifact for artifact in artifacts}, variables


def document(workspace: Path) -> list[Json]:
    """Returns the JSON of each library crate, with its private and hidden items."""
    libraries, variables = build(workspace)
    metadata = json.loads(cargo(workspace, "metadata", "--locked", "--format-version=1", "--filter-platform=host-tuple"))
    target = Path(metadata["target_directory"])
    crates = []
    for package in metadata["resolve"]["nodes"]:
        if package["id"] not in metadata["workspace_members"] or package["id"] not in libraries:
            continue
        library = libraries[package["id"]]
        crate = library["target"]
        output = target / "api" / f"{crate['name']}.json"
        if not output.exists() or output.stat().st_mtime <= Path(library["filenames"][0]).stat().st_mtime:
            externs = [f"--extern={dependency['name']}={libraries[dependency['pkg']]['filenames'][0]}"
                       for dependency in package["deps"] if dependency["pkg"] in libraries]
            features = [f'--cfg=feature="{feature}"' for feature in library["features"]]
            version = next(member["version"] for member in metadata["packages"] if member["id"] == package["id"])
            environment = {"CARGO_PKG_VERSION": version, "CARGO_MANIFEST_DIR": str(Path(library["manifest_path"]).parent)}
            subprocess.run(
                ["rustdoc", crate["src_path"], "--crate-type=lib", f"--crate-name={crate['name']}", f"--edition={crate['edition']}",
                 "-Zunstable-options", "--output-format=json", "--document-private-items", "--document-hidden-items",
                 "--cap-lints=allow", f"--out-dir={output.parent}", f"-Ldependency={target}/debug/deps", *externs, *features],
                check=True,
                # The JSON is unstable. Cargo must not see RUSTC_BOOTSTRAP, or it would compile the dependencies again.
                env=os.environ | environment | variables.get(package["id"], {}) | {"RUSTC_BOOTSTRAP": "1"},
            )
        crates.append(json.loads(output.read_text()))
    return crates
