//! Names the nodes whose directories have other manifests than the cluster runs. Unlike a commit,
//! an edited file never reaches the other nodes by itself.

use rendezvip_status::snapshot::{MemberState, MemberStatus, Snapshot};
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::some;
use rendezvip_types::revision::Revision;

/// Adds a note to each such node, unless all nodes have the same files.
pub(crate) fn add_notes(snapshot: &mut Snapshot) {
    let Some(running) = snapshot.digest else { return };
    let mut notes = Vec::new();
    for (index, member) in snapshot.members.iter().enumerate() {
        let Some(files) = files_of(member) else { continue };
        // During an undo or a hold, a node has loaded something other than its files.
        let are_running = member.revision.as_ref() == Some(files) && member.digest == Some(running);
        // Files that a node refuses must not be copied.
        if are_running || member.has_note(&Reason::Behind) || member.has_note(&Reason::Stalled) {
            continue;
        }
        let others =
            snapshot.members.iter().filter(|it| files_of(it).is_some_and(|other| other != files));
        let others: Vec<_> = others.map(|it| &it.node).collect();
        if !others.is_empty() {
            let message = format!(
                "its files differ from those of {}; give all nodes the same manifests",
                some(others, 3)
            );
            notes.push((index, Note::new(Reason::Behind, message)));
        }
    }
    for (index, note) in notes {
        snapshot.members[index].add_notes([note]);
    }
}

/// The content of a live node's directory. `None` for a node that follows git.
fn files_of(member: &MemberStatus) -> Option<&Revision> {
    let revision = member.attempted.as_ref()?;
    (member.state == MemberState::Alive && revision.commit().is_none()).then_some(revision)
}
