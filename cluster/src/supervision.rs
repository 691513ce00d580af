//! Detects that consensus has failed, so that the node exits instead of serving a frozen state.

use std::cell::OnceCell;
use std::sync::{Arc, Once};

use openraft::async_runtime::WatchReceiver;

use crate::raft::state_machine_adapter::Raft;

/// Receives the reason why the node must exit.
pub(crate) type OnFatal = Arc<dyn Fn(&str) + Send + Sync>;

thread_local! {
    static ON_PANIC: OnceCell<OnFatal> = const { OnceCell::new() };
}

/// Waits until Raft's core has ended, and returns the reason.
///
/// A panic leaves `running_state` at `Ok`, but closes the metrics channels.
pub(crate) async fn core_stopped(raft: &Raft) -> String {
    let mut metrics = raft.server_metrics();
    while metrics.changed().await.is_ok() {}
    match &raft.metrics().borrow_watched().running_state {
        Ok(()) => "consensus has stopped: panicked".into(),
        Err(fatal) => format!("consensus has stopped: {fatal}"),
    }
}

/// Reports every later panic on this thread to `on_fatal`.
///
/// Applying, replication and checkpoints run in tasks of their own. Raft's core outlives their
/// panics, and nothing restarts them.
pub(crate) fn report_panics(on_fatal: OnFatal) {
    static HOOK: Once = Once::new();
    ON_PANIC.with(|slot| drop(slot.set(on_fatal)));
    HOOK.call_once(|| {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            previous(panic);
            if let Ok(Some(on_fatal)) = ON_PANIC.try_with(|slot| slot.get().cloned()) {
                on_fatal("consensus has stopped: one of its tasks panicked");
            }
        }));
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_in_any_task_of_the_consensus_thread_is_fatal() {
        let (tell, told) = std::sync::mpsc::channel();
        let consensus = std::thread::spawn(move || {
            report_panics(Arc::new(move |why| drop(tell.send(why.to_owned()))));
            std::thread::spawn(|| panic!("on another thread")).join().unwrap_err();
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            runtime.block_on(runtime.spawn(async { panic!("in a task") })).unwrap_err();
        });
        consensus.join().unwrap();
        assert_eq!(told.try_iter().collect::<Vec<_>>(), ["consensus has stopped: one of its tasks panicked"]);
    }
}
