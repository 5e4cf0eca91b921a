//! Finds the ringkv that the tests start.

use std::env;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use serde_json::Value;

/// The path of the binary under test: that of `RINGKV_BIN`, or else an up-to-date build of this checkout.
pub(crate) fn ringkv_binary() -> &'static str {
    static BINARY: LazyLock<Result<String, String>> = LazyLock::new(find);
    BINARY.as_ref().unwrap_or_else(|error| panic!("{error}"))
}

fn find() -> Result<String, String> {
    match env::var_os("RINGKV_BIN").filter(|name| !name.is_empty()) {
        Some(name) => resolve(Path::new(&name)),
        None => option_env!("CARGO_BIN_EXE_ringkv").map_or_else(build, |path| Ok(path.to_owned())),
    }
}

fn workspace() -> &'static Path {
    let mut folders = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    folders.find(|folder| folder.join("Cargo.lock").exists()).expect("the workspace has a lock file")
}

/// Makes the path absolute, since nodes run in directories of their own.
fn resolve(name: &Path) -> Result<String, String> {
    let path = workspace().join(name);
    match path.to_str() {
        Some(text) if path.is_file() => Ok(text.to_owned()),
        _ => Err(format!("RINGKV_BIN names {}, which is no file; correct or unset it", path.display())),
    }
}

/// The profile in which to build the server. Cargo puts a test into `deps`, in the folder of its profile.
fn profile() -> Result<String, String> {
    let test = env::current_exe().map_err(|error| format!("cannot find this test's file: {error}; set RINGKV_BIN"))?;
    let folder = test.ancestors().nth(2).and_then(|folder| folder.file_name()?.to_str());
    let profile = match folder {
        // A server without optimisation would be too slow for the tests.
        Some("debug" | "quick") | None => "dev",
        Some(profile) => profile,
    };
    Ok(profile.to_owned())
}

/// Runs Cargo, since a package cannot depend on the binary of another one.
fn build() -> Result<String, String> {
    let mut cargo = Command::new(env!("CARGO"));
    // Beside a test, the dependencies have the features of `cargo test`, so nothing is compiled a second time.
    cargo.args(["build", "--locked", "--bin=ringkv", "--test=tail", "--message-format=json-render-diagnostics"]);
    cargo.arg("--profile").arg(profile()?);
    // Cargo has set these for this test. Some build scripts watch them, and would run again.
    for (name, _) in env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            cargo.env_remove(name);
        }
    }
    cargo.current_dir(workspace()).stderr(Stdio::inherit());
    let output = cargo.output().map_err(|error| format!("cannot run cargo: {error}; set RINGKV_BIN"))?;
    if !output.status.success() {
        return Err("ringkv could not be built, see above".to_owned());
    }
    for message in serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>() {
        let message = message.map_err(|error| format!("cannot read the output of cargo: {error}"))?;
        if message["target"]["name"] == "ringkv"
            && let Some(path) = message["executable"].as_str()
        {
            return Ok(path.to_owned());
        }
    }
    Err("cargo has named no binary; set RINGKV_BIN".to_owned())
}
