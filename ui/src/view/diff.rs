//! The lines in which two texts differ.

/// The unchanged lines that are shown on each side of a change.
const CONTEXT: usize = 2;
/// The most pairs of lines to compare. A larger change is shown as one replacement.
const PAIRS_MAX: usize = 1 << 20;

/// Returns each change with its context, as `removed`, `added` or `same` and a line.
pub(crate) fn lines(old: &str, new: &str) -> Vec<(&'static str, String)> {
    let [old, new] = [old, new].map(|text| text.lines().collect::<Vec<_>>());
    let start = old.iter().zip(&new).take_while(|(a, b)| a == b).count();
    let ends = old[start..].iter().rev().zip(new[start..].iter().rev());
    let end = ends.take_while(|(a, b)| a == b).count();
    let mut all: Vec<_> = old[..start].iter().map(|line| ("same", *line)).collect();
    all.extend(align(&old[start..old.len() - end], &new[start..new.len() - end]));
    all.extend(old[old.len() - end..].iter().map(|line| ("same", *line)));

    let (mut shown, mut has_gap) = (Vec::new(), false);
    for (at, (class, line)) in all.iter().enumerate() {
        let near = &all[at.saturating_sub(CONTEXT)..all.len().min(at + CONTEXT + 1)];
        if near.iter().all(|it| it.0 == "same") {
            has_gap = !shown.is_empty();
        } else {
            shown.extend(std::mem::take(&mut has_gap).then(|| ("same", "…".to_owned())));
            shown.push((*class, (*line).to_owned()));
        }
    }
    shown
}

/// Classifies all lines by a longest common subsequence.
fn align<'a>(old: &[&'a str], new: &[&'a str]) -> Vec<(&'static str, &'a str)> {
    let (mut all, mut i, mut j) = (Vec::new(), 0, 0);
    if old.len().saturating_mul(new.len()) <= PAIRS_MAX {
        // The length of that subsequence for each pair of suffixes.
        let mut common = vec![vec![0_u16; new.len() + 1]; old.len() + 1];
        for (i, before) in old.iter().enumerate().rev() {
            for (j, after) in new.iter().enumerate().rev() {
                let paired = common[i + 1][j + 1] + u16::from(before == after);
                common[i][j] = paired.max(common[i + 1][j]).max(common[i][j + 1]);
            }
        }
        while i < old.len() && j < new.len() {
            if old[i] == new[j] {
                all.push(("same", old[i]));
                (i, j) = (i + 1, j + 1);
            } else if common[i + 1][j] >= common[i][j + 1] {
                all.push(("removed", old[i]));
                i += 1;
            } else {
                all.push(("added", new[j]));
                j += 1;
            }
        }
    }
    all.extend(old[i..].iter().map(|line| ("removed", *line)));
    all.extend(new[j..].iter().map(|line| ("added", *line)));
    all
}

#[cfg(test)]
mod tests {
    #[test]
    fn changes_are_shown_with_their_context() {
        for (old, new, expected) in [
            ("a b", "a b", ""),
            ("", "a", "+a"),
            ("a a", "a", "a -a"),
            ("a b c d e", "a b c x e", "b c -d +x e"),
            ("a b c d e f g", "x a b c d e f", "+x a b … e f -g"),
        ] {
            let lines = super::lines(&old.replace(' ', "\n"), &new.replace(' ', "\r\n"));
            let lines = lines.into_iter().map(|(class, line)| match class {
                "added" => format!("+{line}"),
                "removed" => format!("-{line}"),
                _ => line,
            });
            assert_eq!(lines.collect::<Vec<_>>().join(" "), expected);
        }
    }
}
