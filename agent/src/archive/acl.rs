//! Converts POSIX ACLs between Linux's extended attributes and the text in pax headers. bsdtar and
//! `tar --acls` use only the text.

use std::io;

use super::entry::Attributes;
use super::pax::Pax;
use super::unsupported;

const ACCESS: &[u8] = b"system.posix_acl_access";
/// The pax keyword and the extended attribute of each kind of ACL.
const KINDS: [(&str, &[u8]); 2] =
    [("SCHILY.acl.access", ACCESS), ("SCHILY.acl.default", b"system.posix_acl_default")];
/// The start of an attribute. Each rule follows as a tag, permissions and an id, in little endian.
const VERSION: [u8; 4] = [2, 0, 0, 0];
const MASK: u8 = 0x10;
/// Each tag, its name, and whether its rules have an id.
const TAGS: [(u8, &str, bool); 6] = [
    (0x01, "user", false),
    (0x02, "user", true),
    (0x04, "group", false),
    (0x08, "group", true),
    (MASK, "mask", false),
    (0x20, "other", false),
];
const PERMISSIONS: [&str; 8] = ["---", "--x", "-w-", "-wx", "r--", "r-x", "rw-", "rwx"];

/// Adds the text of an entry's ACLs to its header.
pub(super) fn write(attributes: &Attributes, pax: &mut Pax) {
    let format = |&[tag, _, permissions, _, id @ ..]: &[u8; 8]| {
        let (_, name, has_id) = TAGS.into_iter().find(|known| known.0 == tag)?;
        let id = if has_id { u32::from_le_bytes(id).to_string() } else { String::new() };
        Some(format!("{name}:{id}:{}", PERMISSIONS[usize::from(permissions & 7)]))
    };
    for (keyword, xattr) in KINDS {
        if let Some(rules) = attributes.xattrs.get(xattr).and_then(|it| it.strip_prefix(&VERSION)) {
            let rules: Vec<_> = rules.as_chunks().0.iter().filter_map(format).collect();
            pax.set(keyword, rules.join(","));
        }
    }
}

/// Adds the ACLs that a header has only as text to an entry's attributes.
pub(super) fn read(pax: &Pax, attributes: &mut Attributes) -> io::Result<()> {
    for (keyword, xattr) in KINDS {
        let text = pax.get(keyword).filter(|_| !attributes.xattrs.contains_key(xattr));
        let Some(text) = text.map(String::from_utf8_lossy) else { continue };
        let rules = text.split([',', '\n']).map(|it| it.split('#').next().unwrap_or(it).trim());
        let mut rules =
            rules.filter(|it| !it.is_empty()).map(parse_rule).collect::<io::Result<Vec<_>>>()?;
        // The kernel requires this order.
        rules.sort_unstable();
        let mut value = VERSION.to_vec();
        for (tag, id, permissions) in rules {
            value.extend([[tag, 0, permissions, 0], id.to_le_bytes()].as_flattened());
            // Linux keeps the mask in the mode's group bits, where bsdtar puts the group's rule.
            if tag == MASK && xattr == ACCESS {
                attributes.mode = (attributes.mode & !0o070) | (u32::from(permissions) << 3);
            }
        }
        attributes.xattrs.insert(xattr.to_vec(), value);
    }
    Ok(())
}

/// Parses `TAG:NAME:PERMISSIONS[:ID]` into the tag, the id and the permissions.
fn parse_rule(rule: &str) -> io::Result<(u8, u32, u8)> {
    let refuse = |problem: &str| unsupported(format!("the ACL rule '{rule:.80}' {problem}"));
    let (kind, name, permissions) = match rule.split(':').collect::<Vec<_>>()[..] {
        [kind, name, permissions] | [kind, _, permissions, name] => (kind, name, permissions),
        _ => return Err(refuse("is malformed")),
    };
    let tag = TAGS.into_iter().find(|known| (known.1, known.2) == (kind, !name.is_empty()));
    let bits = (0..8_u8).find(|bits| PERMISSIONS[usize::from(*bits)] == permissions);
    let ((tag, ..), bits) = tag.zip(bits).ok_or_else(|| refuse("is malformed"))?;
    let id = name.parse().ok().or_else(|| match (kind, name) {
        (_, "") => Some(u32::MAX),
        ("user", _) => uzers::get_user_by_name(name).map(|user| user.uid()),
        _ => uzers::get_group_by_name(name).map(|group| group.gid()),
    });
    let unknown = || refuse("has a name that the agent's host lacks; repack with `tar --xattrs`");
    Ok((tag, id.ok_or_else(unknown)?, bits))
}
