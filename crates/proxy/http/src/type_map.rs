//! State that is found by its type, so that its owner needs no field in a shared struct.

use std::any::{Any, TypeId};
use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;

use evenkeel_net::{ObjectPool, Pooled};

/// How many free [`TypeMap`]s a worker keeps, at a few hundred bytes each.
const MAX_POOLED_MAPS: usize = 1024;

/// State that a worker has one of. It is created on first use, and outlives reloads.
pub(crate) trait PerWorker: Any {
    /// Frees memory that has not been needed lately; called a few times a second.
    fn tick(&self) {}

    /// Frees all unused memory.
    fn release(&self) {}
}

/// All [`PerWorker`] values of one worker, and the maps for its requests.
pub(crate) struct WorkerState {
    values: RefCell<Vec<Rc<dyn PerWorker>>>,
    maps: ObjectPool<TypeMap>,
}

impl Default for WorkerState {
    fn default() -> Self {
        let reset = |map: &mut TypeMap| {
            map.0.iter_mut().for_each(|(_, slot)| slot.clear());
            true
        };
        Self { values: RefCell::default(), maps: ObjectPool::new(MAX_POOLED_MAPS, reset) }
    }
}

impl WorkerState {
    /// The worker's value of this type.
    pub(crate) fn get<T: PerWorker + Default>(&self) -> Rc<T> {
        let mut values = self.values.borrow_mut();
        let known =
            values.iter().find_map(|value| (Rc::clone(value) as Rc<dyn Any>).downcast().ok());
        known.unwrap_or_else(|| {
            let value = Rc::<T>::default();
            values.push(Rc::clone(&value) as Rc<dyn PerWorker>);
            value
        })
    }

    /// An empty map from the pool.
    pub(crate) fn map(&self) -> Pooled<TypeMap> {
        self.maps.get_or_create(TypeMap::default)
    }

    /// See [`PerWorker::tick`].
    pub(crate) fn tick(&self) {
        self.maps.tick();
        self.values.borrow().iter().for_each(|value| value.tick());
    }

    /// See [`PerWorker::release`].
    pub(crate) fn release(&self) {
        self.maps.clear();
        self.values.borrow().iter().for_each(|value| value.release());
    }
}

impl fmt::Debug for WorkerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkerState").finish_non_exhaustive()
    }
}

/// At most one value of each type. A map that returns to its pool drops the values, but keeps their
/// slots, so the next request stores the same types without allocating.
#[derive(Default)]
pub(crate) struct TypeMap(Vec<(TypeId, Box<dyn Slot>)>);

trait Slot: Any {
    fn clear(&mut self);
}

impl<T: 'static> Slot for Option<T> {
    fn clear(&mut self) {
        *self = None;
    }
}

impl TypeMap {
    pub(crate) fn insert<T: 'static>(&mut self, value: T) {
        match self.slot() {
            Some(slot) => *slot = Some(value),
            None => self.0.push((TypeId::of::<T>(), Box::new(Some(value)))),
        }
    }

    pub(crate) fn get<T: 'static>(&self) -> Option<&T> {
        let (_, slot) = self.0.iter().find(|(id, _)| *id == TypeId::of::<T>())?;
        (&**slot as &dyn Any).downcast_ref::<Option<T>>()?.as_ref()
    }

    pub(crate) fn get_mut<T: 'static>(&mut self) -> Option<&mut T> {
        self.slot()?.as_mut()
    }

    pub(crate) fn take<T: 'static>(&mut self) -> Option<T> {
        self.slot()?.take()
    }

    fn slot<T: 'static>(&mut self) -> Option<&mut Option<T>> {
        let (_, slot) = self.0.iter_mut().find(|(id, _)| *id == TypeId::of::<T>())?;
        (&mut **slot as &mut dyn Any).downcast_mut()
    }
}

impl fmt::Debug for TypeMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TypeMap").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn a_reused_map_has_the_slots_but_not_the_values_of_the_last_request() {
        let worker = WorkerState::default();
        let held = Rc::new(());
        let mut map = worker.map();
        map.insert(Rc::clone(&held));
        map.insert(1_u8);
        map.insert(2_u8);
        assert_eq!((map.get::<u8>(), map.get::<u16>()), (Some(&2), None));
        drop(map);
        assert_eq!(Rc::strong_count(&held), 1);

        let mut map = worker.map();
        assert_eq!((map.0.len(), map.get::<u8>()), (2, None));
        map.insert(3_u8);
        assert_eq!((map.take::<u8>(), map.take::<u8>(), map.0.len()), (Some(3), None, 2));
    }

    #[test]
    fn a_worker_has_one_value_of_each_type() {
        #[derive(Default)]
        struct Ticks<const KIND: u8>(Cell<u32>);
        impl<const KIND: u8> PerWorker for Ticks<KIND> {
            fn tick(&self) {
                self.0.set(self.0.get() + 1);
            }
        }
        let worker = WorkerState::default();
        worker.get::<Ticks<0>>().0.set(5);
        worker.tick();
        assert_eq!((worker.get::<Ticks<0>>().0.get(), worker.get::<Ticks<1>>().0.get()), (6, 0));
    }
}
