//! Black-box conformance: runs `check.py` beside this file against the built program and fails
//! when a case fails. Owns no case; what waits for later is named in `waits.txt`. Without python3
//! or PyYAML the test is skipped.

use std::path::Path;
use std::process::{Command, Stdio};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/conformance");

/// What python3 says when it cannot run the cases.
fn obstacle() -> Option<String> {
    let check = Command::new("python3").args(["-c", "import yaml"]).output();
    match check {
        Ok(output) if output.status.success() => None,
        Ok(output) => {
            let text = String::from_utf8_lossy(&output.stderr).into_owned();
            Some(text.trim().lines().last().unwrap_or("python3 cannot import yaml").to_owned())
        }
        Err(error) => Some(format!("python3: {error}")),
    }
}

#[test]
fn black_box_cases() {
    if let Some(obstacle) = obstacle() {
        test_support::skip(format!("needs python3 with PyYAML: {obstacle}"));
        return;
    }
    let mut command = Command::new("python3");
    command.arg("-u").arg("check.py").current_dir(FOLDER);
    if let Some(cases) = std::env::var_os("HOLDFAST_CONFORMANCE") {
        // A relative folder is meant from the workspace.
        command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join(cases));
    }
    command.env("HOLDFAST_BIN", env!("CARGO_BIN_EXE_holdfast"));
    command.env("PYTHONDONTWRITEBYTECODE", "1").stdin(Stdio::null());
    // The child's output is not captured, so every test run shows the counts.
    assert!(command.status().unwrap().success(), "see the cases above");
}
