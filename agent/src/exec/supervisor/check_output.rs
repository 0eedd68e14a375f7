//! Keeps the end of a command check's output, for the message of its failure.

use std::fs::File;
use std::io::{self, PipeReader, Read as _};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;

use crate::secrets::SecretValues;

/// Maximum number of bytes that are kept.
const KEPT_BYTES_MAX: usize = 4 << 10;
/// The size of one read, which empties a pipe of the default capacity.
const READ_BYTES: usize = 64 << 10;
/// Limits of the text. It is part of a status, and so of a log entry.
const LINES_MAX: usize = 3;
const CHARS_MAX: usize = 300;

/// The output of one run of a command.
pub(super) struct CheckOutput {
    reader: PipeReader,
    tail: Mutex<Tail>,
}

#[derive(Default)]
struct Tail {
    bytes: Vec<u8>,
    is_cut: bool,
}

impl CheckOutput {
    /// Returns the output with the file that the command writes to. A thread reads until the last
    /// writer has ended, so that no amount of output blocks the command.
    pub(super) fn open() -> io::Result<(Arc<Self>, File)> {
        let (reader, writer) = io::pipe()?;
        rustix::io::ioctl_fionbio(&reader, true)?;
        let output = Arc::new(Self { reader, tail: Mutex::default() });
        let own = Arc::clone(&output);
        thread::Builder::new().stack_size(128 << 10).spawn(move || {
            let wait = || poll(&mut [PollFd::new(&own.reader, PollFlags::IN)], None);
            while matches!(wait(), Ok(_) | Err(Errno::INTR)) && own.read() {}
        })?;
        Ok((output, OwnedFd::from(writer).into()))
    }

    /// Takes what the pipe holds, and returns whether more may follow.
    fn read(&self) -> bool {
        let (mut tail, mut new) = (self.tail.lock(), Vec::new());
        let ended = (&self.reader).take(READ_BYTES as u64).read_to_end(&mut new);
        let may_continue = match ended {
            Ok(count) => count == READ_BYTES,
            Err(error) => error.kind() == io::ErrorKind::WouldBlock,
        };
        tail.bytes.extend(new);
        let excess = tail.bytes.len().saturating_sub(KEPT_BYTES_MAX);
        tail.bytes.drain(..excess);
        tail.is_cut |= excess > 0;
        may_continue
    }

    /// Returns the last lines as one, with the values of secrets masked.
    pub(super) fn text(&self, secrets: &SecretValues, has_exited: bool) -> String {
        self.read();
        let tail = self.tail.lock();
        let text = String::from_utf8_lossy(&tail.bytes);
        // A part of a line may hold a part of a secret, which would not be recognized.
        let mut lines: Vec<&str> = text.split('\n').skip(usize::from(tail.is_cut)).collect();
        lines.truncate(lines.len().saturating_sub(usize::from(!has_exited)));
        lines.retain(|line| !line.trim().is_empty());
        let last = lines[lines.len().saturating_sub(LINES_MAX)..].iter();
        let last: Vec<String> = last.map(|line| mask(line.trim(), secrets)).collect();
        let printable = |c: char| if c.is_control() { ' ' } else { c };
        let text: Vec<char> = last.join(" | ").chars().map(printable).collect();
        text[text.len().saturating_sub(CHARS_MAX)..].iter().collect()
    }
}

/// Replaces each line of each secret. Longer ones go first, because they may contain shorter ones.
fn mask(line: &str, secrets: &SecretValues) -> String {
    let values: Vec<_> = secrets.0.values().map(|it| String::from_utf8_lossy(it)).collect();
    let parts = values.iter().flat_map(|it| it.lines()).map(str::trim);
    let mut parts: Vec<&str> = parts.filter(|it| !it.is_empty()).collect();
    parts.sort_by_key(|it| std::cmp::Reverse(it.len()));
    parts.into_iter().fold(line.to_owned(), |line, part| line.replace(part, "***"))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn only_the_last_whole_lines_are_shown_without_secrets() {
        let secrets = [("a", "hunter2\n"), ("b", "hunter2-more"), ("key", "first\r\nsecond")];
        let secrets = SecretValues(secrets.map(|(name, it)| (name.into(), it.into())).into());
        let cut_in_a_secret = format!("hunter2\n{}\n", " ".repeat(KEPT_BYTES_MAX - 6));
        let flood = format!("{}last\n", "noise\n".repeat(100_000));
        for (written, has_exited, expected) in [
            ("", true, ""),
            ("1\n2\n\n3\n4", true, "2 | 3 | 4"),
            ("denied for hunter2\nhunter2-more second\n", true, "denied for *** | *** ***"),
            ("waiting\nwith hunt", false, "waiting"),
            ("\x1b[1mbold\n", true, " [1mbold"),
            (&cut_in_a_secret, true, ""),
            (&flood, true, "noise | noise | last"),
        ] {
            let (output, mut file) = CheckOutput::open().unwrap();
            file.write_all(written.as_bytes()).unwrap();
            assert_eq!(output.text(&secrets, has_exited), expected);
        }
    }
}
