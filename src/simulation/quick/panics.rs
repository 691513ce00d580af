//! The panics that fail a simulated world. Under `cargo test`, other tests share its process.

use holdfast_simulation::judge::Summary;
use holdfast_simulation::world::World;
use holdfast_simulation::{seeded, sites};

#[test]
fn only_a_panic_within_the_world_fails_its_run() {
    let script = || {
        let mut world = World::new(1);
        assert!(std::thread::spawn(|| panic!("another test")).join().is_err());
        world.step()?;
        let host = world.others.get_mut(&sites::client_address()).ok_or("no host")?;
        host.start(1, |_| async { panic!("a task") });
        world.step().map(|()| Summary::default())
    };
    let failure = seeded(1, script).unwrap_err();
    assert!(failure.ends_with("a task"), "{failure}");
}
