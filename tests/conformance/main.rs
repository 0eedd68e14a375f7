//! Runs the black-box conformance cases (`check.py`) against the built binary. `waits.txt` lists
//! the cases that are not expected to pass yet.

use std::path::Path;
use std::process::{Command, Stdio};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/conformance");

#[test]
#[ignore = "system: needs python3 with PyYAML"]
fn black_box_cases() {
    let import = Command::new("python3").args(["-c", "import yaml"]).status();
    assert!(import.is_ok_and(|it| it.success()), "this test needs python3 with PyYAML");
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
