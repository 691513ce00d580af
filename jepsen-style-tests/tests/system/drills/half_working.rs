//! The drills in which the leader half works, and has to step aside.

use super::*;

/// Runs a drill after which `status` must have had a problem with `words`.
fn leader_steps_aside(name: &str, words: &str) {
    let Some((_hosts, nodes)) = cluster(|text| text) else { return };
    let term = nodes.term();
    let mut drill = Drill::start(&nodes, &format!("{name} --for 500ms --rate 15"));
    let result = drill.is_kept(&nodes);
    println!("{:#}", result["checks"]);
    assert!(["step_aside", "status"].iter().all(|name| with_verdict(&result, "kept").contains(name)));
    assert!(result["faults"][0]["step_aside"]["problem"].to_string().contains(words));
    assert!(nodes.term() > term && nodes.ask(&["status", "--check"]).status.success());
    assert_eq!(count_logged(&nodes, &format!("fault {} has ended", result["drill"].as_str().unwrap())), 1);
}

#[test]
fn a_leader_with_a_slow_disk_steps_aside_in_a_drill() {
    leader_steps_aside("slow-disk", "disk");
}

#[test]
fn a_leader_that_nobody_can_call_steps_aside_in_a_drill() {
    leader_steps_aside("one-way", "cannot call");
}
