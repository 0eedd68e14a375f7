//! The reference model of one agent: a list of orders that is folded from the start for every
//! query.

use master_state::OperationState;

use super::requests::{Amounts, Request, try_apply};

#[derive(Debug, Clone)]
pub(super) struct Order {
    pub(super) id: String,
    pub(super) request: Request,
    pub(super) transaction: Option<String>,
    /// Whether the order succeeded on the agent. `None` until it is executed.
    pub(super) outcome: Option<bool>,
    /// The state that the master should have recorded.
    pub(super) state: OperationState,
    /// The stage of the task, for a launch.
    pub(super) task: TaskStage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TaskStage {
    Live,
    /// Terminal but not acknowledged.
    Ended,
    Forgotten,
}

#[derive(Debug, Clone)]
pub(super) struct AgentModel {
    /// The number in the agent's id and work directory.
    pub(super) number: usize,
    pub(super) orders: Vec<Order>,
    pub(super) confirmed: usize,
    pub(super) boots: u64,
    /// Whether the agent accepts operations.
    pub(super) is_counted: bool,
    /// The resources on the agent's disk.
    pub(super) disk: Amounts,
}

impl AgentModel {
    pub(super) fn new(number: usize) -> Self {
        let disk = Amounts::from([(("cpus", "", ""), 6), (("disk", "", ""), 60)]);
        Self { number, orders: Vec::new(), confirmed: 0, boots: 1, is_counted: true, disk }
    }

    /// Marks the agent gone, which ends its pending orders and its tasks.
    pub(super) fn into_gone(mut self) -> Self {
        for order in &mut self.orders {
            order.task = TaskStage::Forgotten;
            if order.state == OperationState::Pending {
                order.state = OperationState::GoneByOperator;
            }
        }
        self
    }

    /// Returns the reserved resources, including volumes.
    pub(super) fn reserved(&self) -> Amounts {
        let all = self.total().into_iter();
        all.filter(|((_, role, _), _)| !role.is_empty()).collect()
    }

    pub(super) fn executed(&self) -> usize {
        self.orders.iter().take_while(|order| order.outcome.is_some()).count()
    }

    /// Folds all orders that have not failed.
    pub(super) fn total(&self) -> Amounts {
        self.folded(self.orders.len())
    }

    /// Returns the resources that tasks use.
    pub(super) fn used(&self) -> Amounts {
        let mut used = Amounts::new();
        for (_, order) in self.tasks().filter(|(_, order)| order.task == TaskStage::Live) {
            if let Request::Launch { name, role, id, amount } = order.request {
                *used.entry((name, role, id)).or_default() += amount;
            }
        }
        used
    }

    /// Returns the unused resources.
    pub(super) fn free(&self) -> Amounts {
        let mut free = self.total();
        for (key, amount) in self.used() {
            *free.entry(key).or_default() -= amount;
        }
        assert!(free.values().all(|amount| *amount >= 0), "what is used is there");
        free.retain(|_, amount| *amount > 0);
        free
    }

    /// Returns the launches of live and unacknowledged tasks, with their sequence numbers.
    pub(super) fn tasks(&self) -> impl Iterator<Item = (u64, &Order)> {
        let numbered = (1..).zip(&self.orders);
        numbered.filter(|(_, order)| {
            matches!(order.request, Request::Launch { .. }) && order.task != TaskStage::Forgotten
        })
    }

    /// Returns the indexes of the orders whose tasks are running.
    pub(super) fn running(&self) -> Vec<usize> {
        let running = self.orders.iter().enumerate().filter(|(_, order)| {
            matches!(order.request, Request::Launch { .. })
                && order.outcome == Some(true)
                && order.task == TaskStage::Live
        });
        running.map(|(index, _)| index).collect()
    }

    pub(super) fn folded(&self, upto: usize) -> Amounts {
        let mut total = Self::new(self.number).disk;
        for order in self.orders[..upto].iter().filter(|o| o.state != OperationState::Failed) {
            assert!(
                try_apply(&mut total, &order.request),
                "has not failed and does not fit: {order:?}"
            );
        }
        total
    }

    pub(super) fn execute_next(&mut self, fails: bool) {
        let index = self.executed();
        let Some(order) = self.orders.get_mut(index) else { return };
        let succeeded =
            !(fails && order.request.may_fail()) && try_apply(&mut self.disk, &order.request);
        order.outcome = Some(succeeded);
    }

    /// Makes the agent absent. A graceful shutdown ends its tasks; an unreachable agent keeps them.
    pub(super) fn leave(&mut self, is_graceful: bool) {
        if is_graceful && self.is_counted {
            self.orders.iter_mut().for_each(|order| order.task = TaskStage::Forgotten);
        }
        self.is_counted = false;
    }

    pub(super) fn report(&mut self, upto: usize) {
        for order in self.orders.iter_mut().take(upto).skip(self.confirmed) {
            let is_done = order.outcome == Some(true);
            order.state = if is_done { OperationState::Finished } else { OperationState::Failed };
        }
        self.confirmed = self.confirmed.max(upto);
        // An order that depended on a failed one fails too.
        for index in self.confirmed..self.orders.len() {
            let mut before = self.folded(index);
            if self.orders[index].state == OperationState::Pending
                && !try_apply(&mut before, &self.orders[index].request)
            {
                self.orders[index].state = OperationState::Failed;
            }
        }
        for order in self.orders.iter_mut().filter(|o| o.state == OperationState::Failed) {
            order.task = TaskStage::Forgotten;
        }
    }
}

impl Order {
    pub(super) fn new(id: String, request: Request, transaction: Option<String>) -> Self {
        let (outcome, state, task) = (None, OperationState::Pending, TaskStage::Live);
        Self { id, request, transaction, outcome, state, task }
    }
}
