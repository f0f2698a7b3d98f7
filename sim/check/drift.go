package check

// driftPPM is the maximum drift of a simulated machine's clock from true time, in parts per
// million.
const driftPPM = 500

// maxDrift returns how far a machine's clock can drift in a duration.
func maxDrift[D ~int64](d D) D { return d / 1_000_000 * driftPPM }
