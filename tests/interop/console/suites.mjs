// The suites of the console's tests. Each runs in a process of its own, with its own browser and nodes.

/** The suites that `run` starts by default, the longest first. */
export const DEFAULT = ['pages', 'data', 'action-faults', 'record-faults', 'queue-faults', 'group-faults', 'overview-faults', 'inspect']

/** The suites that run only when they are named. */
export const ON_DEMAND = ['events', 'large', 'screenshots']
