//! The handles of a running node that its reports read.

use crate::background::lag::Lags;
use crate::endpoints::http::Gateway;
use crate::endpoints::http_topics::LocalTopics;
use crate::membership::broker::Broker;
use crate::membership::clock::CheckedClock;
use crate::replicas::audit::Auditor;
use crate::replicas::outage::QuorumMonitor;
use crate::replicas::reconcile::Reconciler;
use crate::vitals::Vitals;
use purlin_broker::delivery::Delivery;
use purlin_broker::handles::Handles;
use purlin_broker::kafka;
use purlin_catalog::CatalogService;
use purlin_tiering::Tiering;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

/// Health, metrics and the console report on the whole node, so they need a handle to each service.
/// The services themselves never get this: each is given the few handles that it uses.
#[derive(Debug)]
pub(crate) struct Services {
    pub(crate) vitals: Arc<Vitals>,
    pub(crate) traffic: super::health::activity::History,
    pub(crate) handles: Arc<Handles>,
    pub(crate) kafka: Arc<kafka::Metrics>,
    pub(crate) http: Arc<Gateway>,
    pub(crate) pools: Arc<kafka::Pools>,
    pub(crate) reconciler: Arc<Reconciler>,
    pub(crate) broker: Arc<Broker>,
    pub(crate) delivery: Arc<Delivery>,
    pub(crate) mirrors: Arc<purlin_mirror::Node>,
    pub(crate) tiering: Arc<Tiering>,
    pub(crate) catalog: Arc<CatalogService>,
    pub(crate) auditor: Arc<Auditor>,
    pub(crate) clock: Arc<CheckedClock>,
    pub(crate) links: Arc<crate::network::links::Monitor>,
    /// How far groups are behind.
    pub(crate) lags: Arc<Lags>,
    pub(crate) memory: super::memory::State,
    pub(crate) quorum: Arc<QuorumMonitor>,
    pub(crate) registry: OnceLock<crate::endpoints::registry::Running>,
}

impl Deref for Services {
    type Target = Handles;

    fn deref(&self) -> &Handles {
        &self.handles
    }
}

impl Services {
    pub(crate) fn new(
        started: Instant,
        reconciler: Arc<Reconciler>,
        broker: Arc<Broker>,
        auditor: Arc<Auditor>,
        control: &crate::endpoints::control::ControlService,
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
