//! A map from types to values, in which each group of HTTP routes keeps its own state. The HTTP
//! listener has one map, and so does each caller's session.

use purlin_base::env::sync::Mutex;
use std::any::Any;
use std::sync::Arc;

/// One value of each type, made on first use, so that unused routes cost nothing.
#[derive(Default)]
pub(crate) struct StateMap(Mutex<Vec<Arc<dyn Any + Send + Sync>>>);

impl StateMap {
    /// Drops all values. This breaks the reference cycle that exists if a value holds the map's
    /// owner.
    pub(crate) fn clear(&self) {
        let all = std::mem::take(&mut *self.0.lock());
        drop(all);
    }

    /// Returns the value of the type `T`, and creates it if there is none.
    pub(crate) fn get<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        let mut all = self.0.lock();
        all.iter().find_map(|state| Arc::clone(state).downcast().ok()).unwrap_or_else(|| {
            let state = Arc::new(T::default());
            all.push(Arc::<T>::clone(&state));
            state
        })
    }
}
