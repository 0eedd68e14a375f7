//! Runs the scripts of `.ci/` on stand-in steps.

use std::fs;
use std::process::Command;

use super::root;

#[test]
fn an_unknown_step_is_refused_with_the_list() {
    let output = Command::new(root().join(".ci/run")).args(["lint", "clipy"]).output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!((output.status.code(), &output.stdout[..]), (Some(2), &b""[..]), "{error}");
    assert!(error.contains("unknown step 'clipy'") && error.contains(" clippy "), "{error}");
}

#[test]
fn a_failure_in_any_lane_fails_the_run_and_is_shown_last() {
    for lanes in ["'bad never' a 'b c'", "a 'b bad never' c", "'a b' c 'bad never'"] {
        let folder = tempfile::tempdir().unwrap();
        let step = "#!/bin/sh\necho output of $1\n[ $1 != bad ]\n";
        fs::write(folder.path().join("step"), step).unwrap();
        let script = format!(
            ". .ci/lib.sh; . .ci/lanes.sh; cd \"$0\"; install -D step .ci/step; lanes {lanes}"
        );
        let mut bash = Command::new("bash");
        bash.args(["-euc", &script]).arg(folder.path()).current_dir(root());
        let output = bash.output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert_eq!(output.status.code(), Some(1), "{text}");
        assert_eq!(text.matches("output of").count(), 4, "{text}");
        assert!(text.ends_with("output of bad\n"), "{text}");
    }
}
