// Package jobs implements api.Operator. It plans, starts and controls jobs, reports their
// progress, starts repairs, and changes namespaces, indexes and users.
//
// Every node has an Operator. A change is a function from one topology to the next, and the
// managers commit its result. StartJob runs these steps:
//
//  1. It resolves the requested nodes and fetches the loads of all nodes.
//  2. It rejects the request if the topology has changed since the operator reviewed the plan.
//  3. It rejects a harmful change unless the request sets Force.
//  4. It commits the job. Package controller advances the job from there.
//
// A request for a change that is already applied or in progress succeeds without a new job. Package controller defines
// loads, receivers and auto-replace. Package topology defines changes, plans and deferred buckets, and package api
// their JSON.
//
// A namespace changes its consistency mode only while it is empty. SetNamespace counts the keys on all members,
// commits a topology that blocks writes to the namespace until a deadline, counts again, and then commits or
// cancels the change.
//
// An Operator's only mutable state is the recent progress samples. Their mutex is never held
// together with another lock. Goroutines only fan out RPCs within one call.
package jobs
