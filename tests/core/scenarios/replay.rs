//! A recorded node replays to the same decisions: one of a simulated cluster under faults, and one
//! of the released program.

use std::sync::LazyLock;
use std::time::Duration;

use rendezvip_engine::recording::{Ending, EngineConfig, Entry, Reader, Unreadable, Writer};
use rendezvip_engine::replay::{Next, Played, Player};
use rendezvip_lease::Rule;
use rendezvip_sim::{Faults, Options, run};

/// All tests share the recordings of one run.
static RECORDINGS: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| {
    let options =
        Options { seed: 4, span: Duration::from_secs(150), record: Some(1), ..Options::default() };
    run(&options).recordings
});

/// Replays the whole recording, or up to the first step that differs.
fn replay(recording: &[u8]) -> (u64, Option<Box<Played>>) {
    let mut player = Player::open(recording).unwrap();
    loop {
        match player.play().unwrap() {
            Next::Step(played) if played.is_same() => {}
            Next::Step(played) => return (player.steps(), Some(played)),
            Next::End(ending) => {
                assert_eq!(ending, Ending::Stopped);
                return (player.steps(), None);
            }
        }
    }
}

/// The same recording with its configuration or its entries changed.
fn changed(
    recording: &[u8],
    configure: impl FnOnce(&mut EngineConfig),
    mut entry: impl FnMut(u64, &mut Entry),
) -> Vec<u8> {
    let (mut reader, mut config) = Reader::open(recording).unwrap();
    configure(&mut config);
    let mut writer = Writer::begin(Vec::new(), &config).unwrap();
    for number in 1.. {
        let mut next = reader.entry().unwrap();
        if let Entry::End(ending) = next {
            return writer.end(ending).unwrap();
        }
        entry(number, &mut next);
        writer.entry(&postcard::to_vec(&next).unwrap()).unwrap();
    }
    unreachable!("a recording ends")
}

#[test]
fn replay_repeats_every_decision() {
    assert!(RECORDINGS.len() > 1, "the node died and came back");
    let mut steps = 0;
    for recording in RECORDINGS.iter() {
        let (replayed, differs) = replay(recording);
        assert!(differs.is_none(), "{differs:?}");
        steps += replayed;
        assert_eq!(
            changed(recording, |_| {}, |_, _| {}),
            *recording,
            "writing what was read changes nothing"
        );
    }
    assert!(steps > 2000, "only {steps}");
}

/// The first four seconds of a node of the released program (commit e5d2ed3), as
/// `rendezvip run --record` wrote them: three nodes form a cluster with nine VIPs, and one of them
/// dies. Its recordings have to stay readable, while decisions may change.
#[test]
fn released_recording_stays_readable() {
    let recording = include_bytes!("../../vectors/recording-e5d2ed3");
    let mut player = Player::open(&recording[..]).unwrap();
    assert_eq!(
        (player.config().build.as_str(), player.config().incarnation.me.as_str()),
        ("0.1.0", "node0")
    );
    let end = loop {
        match player.play() {
            Ok(Next::Step(step)) => assert!(step.now.is_some(), "the engine panics: {step:?}"),
            other => break other,
        }
    };
    // The file was cut between two steps.
    assert!(matches!(end, Err(Unreadable::Cut)), "{end:?}");
    assert_eq!(player.steps(), 2100);
}

#[test]
fn missing_rule_changes_a_decision() {
    let recording = RECORDINGS[0].clone();
    let without =
        |rule| changed(&recording, |config| config.incarnation.without = vec![rule], |_, _| {});
    let (steps, differs) = replay(&without(Rule::SilenceOutlastsLease));
    let differs = differs.expect("the node takes others for silent earlier");
    assert!(differs.number > 1, "the steps before it are the same: {differs:?}");
    assert_eq!(differs.number, steps);
    assert_ne!(differs.then.unwrap(), differs.now.unwrap());
    // A rule that was never needed changes nothing.
    assert!(
        replay(&without(Rule::BothMajorities)).1.is_none(),
        "the voters did not change in this incarnation"
    );
}

#[test]
fn shifted_event_changes_a_decision() {
    let recording = RECORDINGS[0].clone();
    let later = |number: u64, entry: &mut Entry| {
        if let (200, Entry::Step { after, .. }) = (number, entry) {
            *after += 1;
        }
    };
    let differs =
        replay(&changed(&recording, |_| {}, later)).1.expect("an event comes a microsecond later");
    assert!((200..300).contains(&differs.number), "{differs:?}");
}

#[test]
#[ignore = "long: replays many altered recordings"]
fn damaged_recording_is_refused() {
    let recording = RECORDINGS[0].clone();
    let read = |bytes: &[u8]| -> Unreadable {
        let mut player = match Player::open(bytes) {
            Ok(player) => player,
            Err(refused) => return refused,
        };
        loop {
            match player.play() {
                Ok(Next::Step(played)) => assert!(played.is_same(), "{played:?}"),
                Ok(Next::End(_)) => panic!("the damage went unnoticed"),
                Err(refused) => return refused,
            }
        }
    };
    let mut places: Vec<usize> =
        (0..400).chain((400..recording.len()).step_by(recording.len() / 40)).collect();
    places.extend(recording.len() - 30..recording.len());
    for at in places {
        let mut touched = recording.clone();
        // Byte 20 is the number of the format. Another known number is no damage that a reader
        // could see at once.
        touched[at] = if at == 20 { b'0' } else { touched[at] ^ 0x04 };
        let refused = read(&touched);
        match at {
            0..20 => assert!(matches!(refused, Unreadable::NotOne), "{at}: {refused:?}"),
            20 => assert!(matches!(refused, Unreadable::Format(0)), "{at}: {refused:?}"),
            21 => assert!(matches!(refused, Unreadable::NotOne), "{at}: {refused:?}"),
            // A length that is too long runs into the end of the file.
            _ => assert!(
                matches!(refused, Unreadable::Damaged(_) | Unreadable::Cut),
                "{at}: {refused:?}"
            ),
        }
        if at > 0 {
            let refused = read(&recording[..at]);
            assert!(matches!(refused, Unreadable::Cut), "cut at {at}: {refused:?}");
        }
    }
    assert!(matches!(read(&[]), Unreadable::NotOne));
    assert!(matches!(read(&[&recording[..], b"more"].concat()), Unreadable::Damaged(_)));
    assert!(matches!(read(b"kind: VipPool\n"), Unreadable::NotOne));
}

#[test]
fn recording_size_matches_the_manual() {
    let of = |seconds: u64| {
        let span = Duration::from_secs(seconds);
        let calm = Options {
            faults: Faults::None,
            loss: Some(0),
            span,
            record: Some(1),
            ..Options::default()
        };
        run(&calm).recordings.remove(0).len()
    };
    // Without the first minute, in which the cluster forms.
    let hour = (of(120) - of(60)) * 60;
    assert!((30_000_000..50_000_000).contains(&hour), "{hour} bytes");
}

#[test]
#[ignore = "long: replays many altered recordings"]
fn forged_recording_does_no_harm() {
    let whole = RECORDINGS[0].clone();
    let end = |recording: &[u8]| -> Option<Unreadable> {
        let mut player = match Player::open(recording) {
            Ok(player) => player,
            Err(refused) => return Some(refused),
        };
        loop {
            match player.play() {
                Ok(Next::Step(played)) if played.now.is_some() => {}
                Ok(_) => return None,
                Err(refused) => return Some(refused),
            }
        }
    };
    let endless = changed(
        &whole,
        |_| {},
        |number, entry| {
            if let (100, Entry::Step { after, .. }) = (number, entry) {
                *after = u64::MAX;
            }
        },
    );
    assert!(matches!(end(&endless), Some(Unreadable::Damaged(_))), "time must not overflow");
    let without_pause =
        changed(&whole, |config| config.timing.heartbeat = Duration::ZERO, |_, _| {});
    assert!(
        matches!(end(&without_pause), Some(Unreadable::Damaged(_))),
        "a heartbeat of 0 is invalid"
    );

    // One bit of one event is flipped, and the checks are computed anew: the replay still ends.
    let mut random = 7_u64;
    for _ in 0..80 {
        random =
            random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let (number, at, bit) = ((random >> 33) % 400 + 1, random >> 20 & 0xffff, random >> 60 & 7);
        let (mut reader, config) = Reader::open(&whole[..]).unwrap();
        let mut writer = Writer::begin(Vec::new(), &config).unwrap();
        for entry in 1.. {
            let next = reader.entry().unwrap();
            if let Entry::End(ending) = next {
                end(&writer.end(ending).unwrap());
                break;
            }
            let mut bytes = postcard::to_vec(&next).unwrap();
            if entry == number {
                let at = at as usize % bytes.len();
                bytes[at] ^= 1 << bit;
            }
            writer.entry(&bytes).unwrap();
        }
    }
}
