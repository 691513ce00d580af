//! `logs rewrap` on an archive with the keys of 1.0.0.

use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::log_store::LogStore;
use jepsen_style_tests::run::nodes::Nodes;

use crate::common::tools::{assert_fails, said};

#[test]
fn old_keys_are_wrapped_anew_and_get_post_quantum_successors() {
    let server = Customer::start();
    let nodes = Nodes::start_all(server.address());
    let Some(mut store) = LogStore::beside(&nodes, "") else { return };
    store.kill();
    store.shell(
        "age-keygen -o old.key; age-keygen -o service.key; mkdir -p store/keys/vault
        age -a -r $(age-keygen -y old.key) service.key >store/keys/vault/service.age
        age-keygen -y service.key >store/keys/vault/service.pub
        echo earlier | age -R store/keys/vault/service.pub >earlier.age
        age-keygen -y superuser.key >to.txt; age-keygen -y customer.key >wrong.txt",
    );
    store.start();
    store.wait_working(&nodes);
    let rewrap = |words: &str| {
        let words = Vec::from_iter(["logs", "rewrap"].into_iter().chain(words.split(' ')));
        nodes.command(&words).current_dir(store.path("")).output().unwrap()
    };
    assert_fails(&rewrap("--key old.key --to to.txt"), "add your new private key");
    assert_fails(&rewrap("--key superuser.key --to to.txt"), "no --key opens the key of service");
    assert_fails(&rewrap("--key old.key --key customer.key --to wrong.txt"), "differs from --to");
    for renewed in [1, 0] {
        let done = rewrap("--key old.key --key superuser.key --to to.txt");
        assert!(said(&done).contains(&format!("1 key for 1 superuser; {renewed} became")), "{}", said(&done));
    }
    let read = store.shell(
        "[ \"$(cat store/keys/vault/service.age)\" = \"$(cat store/archive/keys/vault/service.age)\" ]
        if age -d -i old.key store/keys/vault/service.age; then exit 1; fi
        grep -q ^age1pq store/keys/vault/service.pub
        age -d -i superuser.key store/archive/keys/vault/service.age >all.key
        age -d -i all.key earlier.age
        echo later | age -R store/keys/vault/service.pub | age -d -i all.key",
    );
    assert_eq!(read, "earlier\nlater\n");
}
