//! Authenticates the roster with the gossip keys, so that the right to write a ConfigMap is no
//! right to choose the nodes or their manifests.

use serde::{Deserialize, Serialize};

use super::Roster;
use rendezvip_types::digest::Digest;
use rendezvip_wire::key::{Key, KeyRing};

/// The content of the ConfigMap.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sealed {
    /// The roster as JSON.
    pub roster: String,
    /// A line `ID:TAG` for each key of the writer. During a rotation, any two nodes share a key.
    pub seals: String,
}

impl Sealed {
    /// Seals a roster with all keys of the ring.
    pub fn new(roster: &Roster, ring: &KeyRing) -> Self {
        let roster = serde_json::to_string(roster).expect("checked manifests serialize");
        let seals: Vec<String> = ring.keys().map(|key| seal(key, &roster)).collect();
        Self { roster, seals: seals.join("\n") }
    }

    /// The roster, if a key of the ring has sealed it.
    pub fn open(&self, ring: &KeyRing) -> Option<Roster> {
        if !ring.keys().any(|key| self.is_sealed_by(key)) {
            return None;
        }
        serde_json::from_str(&self.roster).ok()
    }

    /// Whether one of the seals is that of this key.
    pub fn is_sealed_by(&self, key: &Key) -> bool {
        // The time for comparing digests reveals nothing about the expected tag.
        let expected = Digest::of(seal(key, &self.roster).as_bytes());
        self.seals.lines().any(|line| Digest::of(line.as_bytes()) == expected)
    }
}

/// One block of HKDF is an HMAC of its purpose.
fn seal(key: &Key, text: &str) -> String {
    let tag = key.derive(&format!("roster {}", Digest::of(text.as_bytes())));
    format!("{}:{}", key.id(), hex::encode(tag))
}

#[cfg(test)]
mod tests {
    use super::super::fixture::World;
    use super::*;

    fn ring(secrets: &[u8]) -> KeyRing {
        let lines: Vec<String> = secrets.iter().map(|it| Key::new([*it; 32]).line()).collect();
        KeyRing::parse(&lines.join("\n")).unwrap()
    }

    #[test]
    fn roster_survives_a_key_rotation() {
        let world = World::running(3);
        let rounds = [ring(&[1]), ring(&[1, 2]), ring(&[2, 1]), ring(&[2])];
        for pair in rounds.windows(2) {
            for (writer, reader) in [(&pair[0], &pair[1]), (&pair[1], &pair[0])] {
                let opened = Sealed::new(world.roster(), writer).open(reader);
                assert_eq!(opened.as_ref(), Some(world.roster()));
            }
        }
        assert_eq!(Sealed::new(world.roster(), &rounds[0]).open(&rounds[3]), None);
    }

    #[test]
    fn edited_roster_is_refused() {
        let mut sealed = Sealed::new(World::running(3).roster(), &ring(&[1]));
        sealed.roster = sealed.roster.replace("10.0.0.3", "10.0.0.4");
        assert_eq!(sealed.open(&ring(&[1])), None);
    }
}
