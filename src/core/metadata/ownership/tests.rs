//! The rules that only narrow a window. The model in `tests/simulation/ownership` checks the others.

use super::*;
use purlin_base::types::mutant::Mutant;

fn process(node: i32, incarnation: u8) -> Process {
    Process { node: NodeId(node), incarnation: IncarnationId([incarnation; 16]) }
}

fn round(at_seeds: &[Process], at_stored_addresses: &[Process]) -> Round {
    Round {
        at_seeds: at_seeds.iter().copied().collect(),
        at_stored_addresses: at_stored_addresses.iter().copied().collect(),
        has_silent_seed: true,
    }
}

#[test]
fn silent_seeds_are_awaited_only_if_no_seed_leads_to_the_running_cluster() {
    let own = process(3, 1);
    let peer = process(1, 2);
    let outcome = |round: Round, may_wait| CopyCheck::new(own).observe(&round, may_wait);
    assert_eq!(outcome(round(&[own], &[peer]), true), CopyCheckOutcome::QueryAgain);
    assert_eq!(
        outcome(round(&[own], &[peer]), false),
        CopyCheckOutcome::Clear,
        "the wait is bounded"
    );
    assert_eq!(
        outcome(round(&[own, peer], &[peer]), true),
        CopyCheckOutcome::Clear,
        "a replacement"
    );
    assert_eq!(
        outcome(round(&[own, peer], &[own]), true),
        CopyCheckOutcome::Clear,
        "all have moved"
    );
    let without_seeds = Round { has_silent_seed: false, ..round(&[], &[peer]) };
    assert_eq!(outcome(without_seeds, true), CopyCheckOutcome::Clear);
    let hasty = Mutant::SeedsNotAwaited.with(|| outcome(round(&[own], &[peer]), true));
    assert_eq!(hasty, CopyCheckOutcome::Clear);
}

#[test]
fn a_node_that_restarts_at_its_registered_address_outranks_a_copy() {
    let [crashed, restarted, copy] = [1, 2, 3].map(|incarnation| process(3, incarnation));
    let holder = Holder { incarnation: crashed.incarnation, has_session: true };
    let found = Presence::Responds(restarted.incarnation);
    let probe = Probe { holder: crashed.incarnation, found };
    let decide = |applicant| Registrations::default().decide(applicant, Some(holder), Some(probe));
    assert_eq!(decide(restarted), Decision::Admit);
    assert_eq!(decide(copy), Decision::Refuse);
    assert_eq!(Mutant::RestartedHolderReplaced.with(|| decide(copy)), Decision::Admit);
}
