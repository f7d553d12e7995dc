//! Replays each target's corpus, which includes the inputs of past failures, and mutations of it.
//! These tests are fast and do not need libFuzzer.

use std::collections::BTreeSet;
use std::{env, fs};

use judge::random::Random;

use crate::TARGETS;

/// Number of mutated inputs per target, unless `RINGKV_FUZZ_INPUTS` sets it.
const MUTATIONS: u32 = 2_000;

const CORPORA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/corpus");

fn names(directory: &str) -> BTreeSet<String> {
    let entries = fs::read_dir(directory).expect(directory);
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[test]
fn every_target_has_a_corpus_and_passes_on_it() {
    assert_eq!(names(CORPORA), TARGETS.map(|(name, _)| name.to_owned()).into());
    for (name, target) in TARGETS {
        let directory = format!("{CORPORA}/{name}");
        let inputs = names(&directory);
        assert!(inputs.len() >= 3, "{name} has {} inputs", inputs.len());
        for input in inputs {
            println!("{name}/{input}");
            let input = fs::read(format!("{directory}/{input}")).unwrap();
            target(&input);
            // Also try truncated input, as left by a torn write or a lost connection.
            (0..input.len().min(256)).for_each(|end| target(&input[..end]));
        }
    }
}

#[test]
fn every_target_passes_on_mutated_inputs() {
    let mutations = env::var("RINGKV_FUZZ_INPUTS").map_or(MUTATIONS, |text| text.parse().unwrap());
    for (name, target) in TARGETS {
        let directory = format!("{CORPORA}/{name}");
        let inputs: Vec<Vec<u8>> = names(&directory)
            .iter()
            .map(|input| fs::read(format!("{directory}/{input}")).unwrap())
            .collect();
        let mut random = Random::new(1);
        for _ in 0..mutations {
            let mut input = random.one_of(&inputs).clone();
            (0..=random.below(4)).for_each(|_| mutate(&mut input, &inputs, &mut random));
            // The test harness shows this output if the target panics.
            println!("{name}: {}", input.escape_ascii());
            target(&input);
        }
    }
}

/// Replaces, removes or inserts one byte, or splices in part of another input.
fn mutate(input: &mut Vec<u8>, others: &[Vec<u8>], random: &mut Random) {
    let random_index = |random: &mut Random, length: usize| {
        random.below(u32::try_from(length).unwrap_or(u32::MAX)) as usize
    };
    let at = random_index(random, input.len() + 1);
    let byte = random.bytes(1)[0];
    match (random.below(4), input.get_mut(at)) {
        (0, Some(existing)) => *existing = byte,
        (1, Some(_)) => drop(input.remove(at)),
        (2, _) => input.insert(at, byte),
        _ => {
            let other = random.one_of(others);
            let start = random_index(random, other.len() + 1);
            let end = start + random_index(random, other.len() - start + 1);
            input.splice(at..at, other[start..end].iter().copied());
        }
    }
}
