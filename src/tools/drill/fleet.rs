//! The drills that lose datacenters: mail waits, their nodes crash, and another takes over.
//!
//! Each cluster has its own session and its own route to the one sink, all under one secret. The
//! heir therefore delivers the adopted test mail without any replicated setting.
//!
//! `datacenter-loss NAME` needs a fleet of three, `HOLDFAST_FLEET` with an admin for each cluster,
//! and `allow_faults` in `NAME`. With cells, it crashes every cluster of that datacenter. It is
//! refused, again just before the crash, if a datacenter is unreachable, takes no mail or no
//! copies, runs without remote copies, or lacks copies of another's mail. It can be scheduled with
//! `drill schedule datacenter-loss -- NAME`.
//!
//! The takeover is real: queued mail moves for good, and deliveries in progress can be repeated. If
//! `NAME` is the primary, the settings and the panel move too, and are unavailable until then. If
//! the command dies before the takeover, the nodes restart and the datacenter returns with its
//! mail. DNS, load balancers and the loss of disks are not tested; `demo --datacenters 3` shows the
//! last.
//!
//! These drills add their route and record their verdict in every cluster. All others affect only
//! the cluster of `--config`.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures_util::future::{join, join_all, select_all, try_join, try_join_all};
use holdfast_base::clock;
use holdfast_control::admin::calls;
use holdfast_control::admin::client::AdminClient;
use holdfast_control::admin::drill::DrillAction;
use holdfast_control::operations::drill::fleet::{Adoption, FleetView};
use holdfast_control::operations::drill::inspect::DrillMember;
use holdfast_control::operations::drill::state::Fault;
use holdfast_core::queue::fleet::Cell;
use holdfast_core::text::counted;
use holdfast_node::drill::lifeline::FAULT_MAX;
use tokio::time::{sleep, sleep_until};

use super::faults::{EFFECT_TIMEOUT, Step, beat};
use super::history::{Evidence, Place, Setup, TakeOver};
use super::link::{Link, POLL_INTERVAL};
use super::run::{BASELINE, Plan, SILENCE_MAX, check_flow, show_progress};
use super::session::{Candidate, Session, stop_signal, wait_until};
use super::sink::{Sink, SinkMode};
use super::summary::Summary;
use super::timeline::{Printer, Timeline};
use super::traffic::Traffic;
use super::{alone, evidence};

/// Clusters that a cell needs to go on taking mail without one of them.
const CLUSTERS_MIN: usize = 3;
/// Time in which test mail piles up before the crash.
const PILE_UP: Duration = Duration::from_secs(2);

/// Returns the operator's client for the cluster of a name.
pub(crate) type Clients<'a> = &'a dyn Fn(&str) -> anyhow::Result<AdminClient>;

/// Runs the drill in the fleet of `client`. An error means that it was refused before any fault.
pub async fn run(
    client: AdminClient,
    clients: Clients<'_>,
    plan: &Plan,
    print: Printer,
) -> anyhow::Result<Summary> {
    let timeline = Arc::new(Timeline::new(None, None, print));
    let mut sessions = Vec::new();
    let drilled = async {
        let setup = Box::pin(begin(client, clients, plan, &timeline, &mut sessions))
            .await
            .context("drill refused")?;
        let evidence = Box::pin(exercise_until_stopped(&sessions, &setup, plan)).await?;
        Ok(Summary::new(Some(&plan.scenario), &setup, &timeline.history(), &evidence))
    };
    let summary = drilled.await;
    join_all(sessions.iter().map(|session| session.end())).await;
    summary
}

/// Checks all clusters, and only then begins the drill in each. `sessions` gets those that have begun.
async fn begin(
    client: AdminClient,
    clients: Clients<'_>,
    plan: &Plan,
    timeline: &Arc<Timeline>,
    sessions: &mut Vec<Rc<Session>>,
) -> anyhow::Result<Setup> {
    let (given, _) = Link::open(client).await?;
    let FleetView { clusters, mut sites, .. } = view_fleet(&given).await?;
    let lost = &plan.scenario.label;
    let names = Vec::from_iter(clusters.iter().map(|(name, _)| name.as_str()));
    for name in &names {
        sites.entry((*name).into()).or_insert_with(|| (Cell::FIRST, (*name).into()));
    }
    let datacenters = Vec::from_iter(BTreeSet::from_iter(sites.values().map(|it| it.1.as_str())));
    ensure!(
        datacenters.contains(&lost.as_str()),
        "the fleet has no datacenter `{lost}`: choose from {}",
        datacenters.join(", ")
    );
    for cell in BTreeSet::from_iter(sites.values().map(|it| it.0)) {
        let size = sites.values().filter(|it| it.0 == cell).count();
        let living = sites.values().filter(|it| it.0 == cell && !plan.scenario.crashes(&it.1)).count();
        ensure!(living > 0 || size == sites.len(), "cell {cell} would have no cluster left");
        ensure!(
            plan.scenario.leaves_one() || size >= CLUSTERS_MIN,
            "without {lost}, no datacenter would have a backup for new mail; this drill needs a fleet of three"
        );
    }
    if plan.scenario.leaves_one() {
        alone::check(&given).await?;
    }
    let mut candidates = Vec::new();
    let mut first = 1;
    for (name, id) in &clusters {
        let check = async {
            let (link, survey) = Link::open(clients(name)?).await?;
            ensure!(
                survey.cluster == *id,
                "its configuration file leads to cluster {}, but the fleet knows {id}",
                survey.cluster
            );
            let place =
                Place { name: name.clone(), first, ids: survey.members.iter().map(|it| it.id).collect() };
            let link = Link { secret: given.secret.clone(), ..link };
            Candidate::check((link, survey), Some(place), Vec::new(), &plan.addresses).await
        };
        let candidate = Box::pin(check).await.with_context(|| name.clone())?;
        first += candidate.link.members.len() as u64;
        candidates.push(candidate);
    }
    plan.addresses.check(&candidates)?;
    check_fleet(&Vec::from_iter(candidates.iter().map(|candidate| &candidate.link))).await?;
    let sink = Sink::start(plan.addresses.sink, &candidates[0].leader.admin, &given.secret, timeline.clone())
        .await?;
    let mut setup =
        Setup { secret: given.secret.clone(), started_unix_ms: timeline.started_unix_ms, ..Setup::default() };
    setup.cluster = names.join(", ");
    setup.sites = sites;
    for (candidate, name) in candidates.into_iter().zip(names) {
        let fault = plan.scenario.drill.cause.fault().filter(|_| plan.scenario.crashes(&setup.sites[name].1));
        let start = Session::start(candidate, plan.scenario.name(), fault, timeline.clone(), sink.clone());
        let (session, own) = Box::pin(start).await.with_context(|| name.to_string())?;
        setup
            .members
            .extend(own.members.iter().map(|it| DrillMember { id: session.number(it.id), ..it.clone() }));
        setup.smtp.extend(own.smtp.iter().map(|(id, address)| (session.number(*id), address.clone())));
        setup.datacenters.extend(session.place.clone().map(|place| (place, own)));
        sessions.push(session);
    }
    Ok(setup)
}

async fn view_fleet(link: &Link) -> anyhow::Result<FleetView> {
    Ok(link.call_leader(&calls::drill_view_fleet(&link.secret)).await?.typed)
}

/// Fails unless each cluster takes mail and has current copies of the others'.
async fn check_fleet(links: &[&Link]) -> anyhow::Result<()> {
    for link in links {
        if let Some(why) = view_fleet(link).await?.objection {
            bail!("{why}; this drill needs every datacenter: see `holdfast fleet status`");
        }
    }
    Ok(())
}

/// As [`check_fleet`], again and again for `limit`.
async fn wait_for_fleet(links: &[&Link], limit: Duration) -> anyhow::Result<()> {
    let deadline = clock::after(limit);
    loop {
        let checked = check_fleet(links).await;
        if checked.is_ok() || clock::now() > deadline {
            return checked;
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn exercise_until_stopped(
    sessions: &[Rc<Session>],
    setup: &Setup,
    plan: &Plan,
) -> anyhow::Result<Evidence> {
    let timeline = &sessions[0].timeline;
    let stop = stop_signal()?;
    let is_lost = |session: &Session| {
        session.place.as_ref().is_some_and(|it| plan.scenario.crashes(&setup.sites[&it.name].1))
    };
    let (lost, living): (Vec<&Session>, Vec<&Session>) =
        sessions.iter().map(Rc::as_ref).partition(|it| is_lost(it));
    let interruptions = sessions.iter().map(|session| {
        Box::pin(session.interruption(if is_lost(session) { Duration::MAX } else { SILENCE_MAX }))
    });
    let exercise = async {
        let traffic = Traffic::new(setup, timeline, plan.load, 1);
        let send = async {
            traffic.run().await;
            Ok(())
        };
        let fault = async { Box::pin(lose(&lost, &living, setup, plan)).await.map(|()| traffic.stop()) };
        try_join(send, fault).await?;
        anyhow::Ok(Box::pin(gather(sessions, setup, plan.timeout)).await)
    };
    let evidence = tokio::select! {
        evidence = Box::pin(exercise) => evidence.map_err(|error| format!("{error:#}")),
        (why, index, _) = select_all(interruptions) => Err(format!("in {}, {why}", setup.datacenters[index].0.name)),
        () = stop => Err("the operator stopped the drill".into()),
        never = show_progress(timeline) => match never {},
    };
    sessions[0].sink.set_mode(SinkMode::Up);
    Ok(evidence.unwrap_or_else(|why| {
        timeline.event(&format!("STOP: {why}; any fault heals now"));
        Evidence { interrupted: Some(why), ..Evidence::default() }
    }))
}

/// Crashes the nodes of `lost` until a `living` datacenter has delivered their mail. Dropping the
/// future closes the lifelines, which heals.
async fn lose(lost: &[&Session], living: &[&Session], setup: &Setup, plan: &Plan) -> anyhow::Result<()> {
    let timeline = &lost[0].timeline;
    let sink = &lost[0].sink;
    let name = &names_of(lost).join(" and ");
    let members =
        Vec::from_iter(lost.iter().flat_map(|at| at.link.members.iter().map(move |it| (at, it.id))));
    let all = [living, lost].concat();
    let leaves_one = plan.scenario.leaves_one();
    let links = Vec::from_iter(all.iter().map(|session| &session.link));
    check_flow(timeline, setup, plan).await?;
    wait_for_fleet(&links, EFFECT_TIMEOUT).await?;
    let nodes = BTreeSet::from_iter(members.iter().map(|(at, id)| at.number(*id)));
    let step = Step { session: living[0], nodes, duration: plan.duration, timeout: plan.timeout };

    timeline.event("the destination delays its replies, so that test mail waits");
    sink.set_mode(SinkMode::Stalled);
    let since = timeline.now_ms();
    sleep(PILE_UP).await;
    let has_waiting = || {
        let history = timeline.history();
        history
            .sent
            .iter()
            .any(|it| it.begun_ms >= since && it.is_accepted() && step.nodes.contains(&it.node))
    };
    ensure!(wait_until(EFFECT_TIMEOUT, &has_waiting).await, "{name} accepts no test mail");
    let copied_until_ms = leaves_one.then(|| timeline.now_ms());
    if leaves_one {
        Box::pin(alone::wait_for_copies(lost, &names_of(living))).await?;
    }
    let arm = DrillAction::Arm(Fault::Crash, FAULT_MAX.as_millis() as u64);
    try_join_all(members.iter().map(|(at, id)| at.link.ask(*id, arm.clone()))).await?;
    let lifelines = try_join_all(members.iter().map(|_| sink.lifeline())).await?;
    step.begin(&format!("all {} of {name} crash", counted(members.len(), "node")));
    step.note(&|fault, _| fault.copied_until_ms = copied_until_ms);
    tokio::select! {
        _ = select_all(lifelines.into_iter().map(|lifeline| Box::pin(beat(lifeline)))) => {
            bail!("a node of {name} ended its fault early")
        }
        held = Box::pin(confirm_and_take_over(&step, (lost, living), setup, leaves_one)) => held?,
    }
    step.heal(&format!("the nodes of {name} start again"));

    if let Err(why) = wait_for_fleet(&links, plan.timeout).await {
        timeline.event(&format!("the fleet is NOT whole again: {why:#}"));
        return Ok(());
    }
    timeline.event(&format!("the fleet has {name} back, and all copies are current"));
    if step.recover(&all).await {
        sleep(BASELINE.min(plan.duration)).await;
    }
    Ok(())
}

fn names_of<'a>(sessions: &[&'a Session]) -> Vec<&'a str> {
    sessions.iter().flat_map(|it| &it.place).map(|place| place.name.as_str()).collect()
}

/// Has a `living` cluster of each cell take over the `lost` ones there, and sums up the adoptions.
async fn take_over_cells(
    lost: &[&Session],
    living: &[&Session],
    setup: &Setup,
    by_force: bool,
) -> anyhow::Result<Adoption> {
    let cell_of = |session: &Session| session.place.as_ref().map(|it| setup.sites[&it.name].0);
    let within = |cell| async move {
        let names = names_of(&Vec::from_iter(lost.iter().copied().filter(|it| cell_of(it) == cell)));
        let link = &living.iter().find(|it| cell_of(it) == cell).context("a cell has no cluster left")?.link;
        if by_force {
            Box::pin(alone::take_over(link, &names)).await
        } else {
            Ok(link.call_leader(&calls::drill_take_over(&link.secret, names[0])).await?.typed)
        }
    };
    let done =
        try_join_all(BTreeSet::from_iter(lost.iter().map(|it| cell_of(it))).into_iter().map(within)).await?;
    let heir = Vec::from_iter(done.iter().map(|it| &*it.heir)).join(" and ");
    Ok(Adoption { heir, adopted: done.iter().map(|it| it.adopted).sum() })
}

/// Returns once the crashed datacenter's mail has arrived and the fault's time is over, or if the
/// others stop relaying.
async fn confirm_and_take_over(
    step: &Step<'_>,
    (lost, living): (&[&Session], &[&Session]),
    setup: &Setup,
    leaves_one: bool,
) -> anyhow::Result<()> {
    let name = &names_of(lost).join(" and ");
    let timeline = &step.session.timeline;
    let until = clock::after(step.duration);
    let is_gone = wait_until(EFFECT_TIMEOUT, &|| lost.iter().all(|it| it.views.borrow().is_empty())).await;
    ensure!(is_gone, "the fault had no visible effect on {name}: see its nodes' standard error");
    step.note(&|fault, now| (fault.confirmed, fault.sink_resumed_ms) = (true, Some(now)));
    step.session.sink.set_mode(SinkMode::Up);
    let take_over = async {
        timeline.event(&format!("TAKEOVER: ordered; it waits until the lease of {name} has run out"));
        let answer = Box::pin(take_over_cells(lost, living, setup, leaves_one)).await;
        let done = match answer {
            Ok(done) => done,
            Err(error) => {
                timeline.event(&format!("the takeover FAILED: {error:#}"));
                return step.note(&|fault, _| fault.take_over = Some(TakeOver::Failed(format!("{error:#}"))));
            }
        };
        let verb = if done.heir.contains(" and ") { "have" } else { "has" };
        timeline.event(&format!(
            "{} {verb} adopted {} of {name}",
            done.heir,
            counted(done.adopted, "message")
        ));
        step.note(&|fault, _| fault.take_over = Some(TakeOver::Done(done.clone())));
        let has_all = || {
            let history = timeline.history();
            history.faults.iter().all(|fault| history.left_behind(fault).values().all(Option::is_some))
        };
        if wait_until(EFFECT_TIMEOUT, &has_all).await {
            timeline.event(&format!("all test mail that waited in {name} has arrived"));
            sleep_until(until.into()).await;
        }
    };
    if leaves_one {
        Box::pin(join(take_over, alone::hold(step))).await;
        return Ok(());
    }
    tokio::select! {
        () = Box::pin(take_over) => {}
        () = Box::pin(step.hold(clock::after(FAULT_MAX))) => {}
    }
    Ok(())
}

/// Reads all clusters, and sums up what the judge needs of the whole fleet.
async fn gather(sessions: &[Rc<Session>], setup: &Setup, limit: Duration) -> Evidence {
    let clusters = sessions.iter().zip(&setup.datacenters).map(|(session, (_, own))| (&session.link, own));
    let mut datacenters = evidence::gather_all(&Vec::from_iter(clusters), &sessions[0].timeline, limit).await;
    let mail = sessions.iter().zip(&mut datacenters).flat_map(|(session, own)| {
        std::mem::take(&mut own.mail).into_iter().map(|(id, mail)| (session.number(id), mail))
    });
    let mail = mail.collect();
    let searches = sessions.iter().zip(&datacenters).flat_map(|(session, own)| {
        own.searches.iter().map(|(id, found)| (session.number(*id), found.clone()))
    });
    let searches = searches.collect();
    let waiting = datacenters.iter().map(|own| own.waiting).sum();
    Evidence { waiting, searches, mail, datacenters, ..Evidence::default() }
}
