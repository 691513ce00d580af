//! The check that no leader hands off mail after its successor.

use std::time::Duration;

use holdfast_simulation::succession::Succession;

#[test]
fn one_leader_a_term_and_nobody_after_its_successor() {
    let ms = Duration::from_millis;
    let mut seen = Succession::default();
    assert!(seen.hands_off(1, ms(0)).is_err(), "it never led");
    assert_eq!((seen.leads(1, 1), seen.leads(1, 1)), (Ok(true), Ok(false)));
    assert!(seen.leads(2, 1).is_err());
    assert_eq!(seen.hands_off(1, ms(10)), Ok(()));
    assert_eq!(seen.leads(2, 2), Ok(true));
    assert_eq!(seen.hands_off(1, ms(20)), Ok(()), "its successor has not begun");
    assert_eq!(seen.hands_off(2, ms(100)), Ok(()));
    assert_eq!(seen.hands_off(1, ms(200)), Ok(()), "it was on its way");
    assert!(seen.hands_off(1, ms(201)).is_err());
    assert_eq!(seen.leads(1, 3), Ok(true));
    assert_eq!(seen.hands_off(1, ms(300)), Ok(()), "it leads again");
}
