// Package shrink minimizes failing runs and finds the decisions that caused the failure. It treats
// a run as a function of an [Input]: a sequence of choices and a few bounds. Package workload turns
// an input into a simulation.
//
//	S1  Every result has been run and failed with the same fingerprint as the original.
//	S2  The result depends only on the input and the run budget; more workers only make the
//	    search faster. A time budget may end the search at any point.
//
// [Shrink] tries smaller inputs for as long as the run keeps failing: it drops whole parts, lowers
// bounds, omits calls, generates new tails, truncates, zeroes and deletes blocks of choices, and
// lowers individual choices. [Neighbours] varies one decision at a time to find those the failure
// depends on. [Compare] runs two worlds in lockstep and reports their first difference.
package shrink
