//! The `parquet` sink's commits: numbered positions in `_purlin/PIPELINE/`.

use super::{
    Attempt, Instance, Ledger, Names, Position, Proposal, VERSIONS_KEPT, Versions, drive, stopped,
};
use crate::store::Store;
use purlin_connect::connect::{Advance, Error, Reply};
use serde_json::{Value, json};

pub(crate) struct Journal {
    versions: Versions,
    instance: Instance,
    /// Tells this journal from an earlier one in the same place.
    id: String,
    position: Position,
    names: Names,
}

impl Journal {
    async fn load(
        store: &Store,
        url: &str,
        pipeline: &str,
        instance: &Instance,
    ) -> Result<Self, Error> {
        let mut journal = Self {
            versions: Versions::new(store, format!("{url}/_purlin/{pipeline}"), ".json"),
            instance: instance.clone(),
            id: instance.new_uuid(),
            position: Position::default(),
            names: Names::new(pipeline, "", 0, instance),
        };
        journal.reload().await?;
        Ok(journal)
    }

    /// The stored position, if there is one. Changes nothing.
    pub(crate) async fn inspect(
        store: &Store,
        url: &str,
        pipeline: &str,
    ) -> Result<Option<Position>, Error> {
        let journal = Self::load(store, url, pipeline, &Instance::default()).await?;
        Ok(Some(journal.position).filter(|position| position.epoch() > 0))
    }

    /// Opens or creates the journal, and fences earlier instances.
    pub(crate) async fn claim(
        store: &Store,
        url: &str,
        pipeline: &str,
        instance: &Instance,
    ) -> Result<Self, Error> {
        let mut journal = Self::load(store, url, pipeline, instance).await?;
        journal.versions.probe(instance).await?;
        let claim = instance.claim(&journal.position);
        drive(&mut journal, &claim).await?;
        instance.recognise(journal.directory(), Some(&journal.id))?;
        instance.claimed(&journal.position);
        journal.names = Names::new(pipeline, &journal.id, journal.position.epoch(), instance);
        store
            .remove_unfinished(journal.directory(), &|name| journal.versions.is_superseded(name))
            .await?;
        Ok(journal)
    }

    /// Drops the offsets, and fences running instances. The state stays, since it names committed files.
    pub(crate) async fn forget(store: &Store, url: &str, pipeline: &str) -> Result<(), Error> {
        let instance = Instance::default();
        let mut journal = Self::load(store, url, pipeline, &instance).await?;
        drive(&mut journal, &instance.forget(true)).await.map(drop)
    }

    pub(crate) fn position(&self) -> &Position {
        &self.position
    }

    pub(crate) fn names(&self) -> &Names {
        &self.names
    }

    pub(crate) fn directory(&self) -> &str {
        self.versions.directory()
    }

    pub(crate) async fn commit(&mut self, advances: &[Advance], state: Value) -> Result<(), Error> {
        let proposal =
            Proposal::advance(&self.position, self.instance.new_id(), advances, Some(state));
        drive(self, &proposal.map_err(stopped)?).await?;
        if let Err(error) = self.versions.prune(VERSIONS_KEPT).await {
            purlin_base::warn!("old commits stay for now: {error}");
        }
        Ok(())
    }

    /// Fails if another instance has taken over.
    pub(crate) async fn refresh(&mut self) -> Result<(), Error> {
        let held = self.position.clone();
        self.reload().await?;
        held.check(&self.position).map_err(stopped)
    }
}

impl Ledger for Journal {
    fn stored(&self) -> &Position {
        &self.position
    }

    fn reload(&mut self) -> Reply<'_, ()> {
        Box::pin(async {
            let Some(content) = self.versions.load().await? else {
                return self.instance.recognise(self.directory(), None);
            };
            let json: Value = serde_json::from_slice(&content).unwrap_or_default();
            let (Some(id), Some(position)) =
                (json["id"].as_str(), Position::from_json(&json["position"]))
            else {
                let url = self.versions.url(self.versions.number());
                return Err(Error::Fatal(format!("{url} is corrupt, or needs a newer Purlin")));
            };
            (self.id, self.position) = (id.to_owned(), position);
            self.instance.recognise(self.directory(), Some(id))
        })
    }

    fn attempt(&mut self, to: Position) -> Reply<'_, Attempt> {
        Box::pin(async {
            let content = json!({ "id": self.id, "position": to.to_json() }).to_string();
            if !self.versions.append(content.into()).await? {
                return Ok(Attempt::Raced);
            }
            self.position = to;
            Ok(Attempt::Committed)
        })
    }
}
