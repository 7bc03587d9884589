//! The handles of a running node that its reports read.

use super::audit::Auditor;
use super::broker::Broker;
use super::catalog::CatalogService;
use super::clock::CheckedClock;
use super::http::Gateway;
use super::http_topics::LocalTopics;
use super::lag::Lags;
use super::outage::QuorumMonitor;
use super::reconcile::Reconciler;
use super::vitals::Vitals;
use purlin_broker::delivery::Delivery;
use purlin_broker::handles::Handles;
use purlin_broker::kafka;
use purlin_broker::tiering::Tiering;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

/// Health, metrics and the console report on the whole node, so they need a handle to each service.
/// The services themselves never get this: each is given the few handles that it uses.
#[derive(Debug)]
pub(super) struct Services {
    pub(super) vitals: Arc<Vitals>,
    pub(super) traffic: super::health::activity::History,
    pub(super) handles: Arc<Handles>,
    pub(super) kafka: Arc<kafka::Metrics>,
    pub(super) http: Arc<Gateway>,
    pub(super) pools: Arc<kafka::Pools>,
    pub(super) reconciler: Arc<Reconciler>,
    pub(super) broker: Arc<Broker>,
    pub(super) delivery: Arc<Delivery>,
    pub(super) mirrors: Arc<purlin_mirror::Node>,
    pub(super) tiering: Arc<Tiering>,
    pub(super) catalog: Arc<CatalogService>,
    pub(super) auditor: Arc<Auditor>,
    pub(super) clock: Arc<CheckedClock>,
    pub(super) links: Arc<super::links::Monitor>,
    /// How far groups are behind.
    pub(super) lags: Arc<Lags>,
    pub(super) memory: super::memory::State,
    pub(super) quorum: Arc<QuorumMonitor>,
    pub(super) registry: OnceLock<super::registry::Running>,
}

impl Deref for Services {
    type Target = Handles;

    fn deref(&self) -> &Handles {
        &self.handles
    }
}

impl Services {
    pub(super) fn new(
        started: Instant,
        reconciler: Arc<Reconciler>,
        broker: Arc<Broker>,
        auditor: Arc<Auditor>,
        control: &super::services::ControlService,
    ) -> Self {
        let pools = Arc::new(kafka::Pools::new(reconciler.config.memory_budget()));
        let tiering = Tiering::new(Arc::clone(&reconciler.core), Arc::new(broker.metadata.clone()));
        control.mirrors.use_tiering(&tiering);
        let kafka = Arc::<kafka::Metrics>::default();
        let logs = Arc::clone(&reconciler.shared);
        let topics = LocalTopics::new(Arc::clone(&control.handles), Arc::clone(&pools), logs);
        Self {
            catalog: CatalogService::new(Arc::clone(&control.handles), Arc::clone(&tiering)),
            tiering,
            handles: Arc::clone(&control.handles),
            vitals: Arc::new(Vitals::new(started)),
            traffic: Default::default(),
            http: Gateway::new(&control.handles, Arc::clone(&kafka), topics),
            kafka,
            pools,
            memory: super::memory::State::default(),
            quorum: Arc::new(QuorumMonitor::new(Arc::clone(&broker), Arc::clone(&reconciler))),
            reconciler,
            broker,
            delivery: Arc::clone(&control.delivery),
            mirrors: Arc::clone(&control.mirrors),
            auditor,
            clock: Arc::clone(&control.clock),
            links: Arc::clone(&control.links),
            lags: Arc::default(),
            registry: OnceLock::new(),
        }
    }
}
