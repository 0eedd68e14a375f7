//! Runs the black-box conformance cases (`check.py`) against the built binary. `waits.txt` lists
//! the cases that are not expected to pass yet. The test is skipped without python3 or PyYAML.

use std::path::Path;
use std::process::{Command, Stdio};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/conformance");

/// Returns the reason why python3 cannot run the cases, if any.
fn missing_prerequisite() -> Option<String> {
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
    if let Some(reason) = missing_prerequisite() {
        test_support::skip(format!("needs python3 with PyYAML: {reason}"));
        return;
    }
    let mut command = Command::new("python3");
    command.arg("-u").arg("check.py").current_dir(FOLDER);
    if let Some(cases) = std::env::var_os("HOLDFAST_CONFORMANCE") {
        // A relative path is resolved against the workspace root.
        command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join(cases));
    }
    command.env("HOLDFAST_BIN", env!("CARGO_BIN_EXE_holdfast"));
    command.env("PYTHONDONTWRITEBYTECODE", "1").stdin(Stdio::null());
    // The child's output is not captured, so every test run shows the counts.
    assert!(command.status().unwrap().success(), "see the cases above");
}
