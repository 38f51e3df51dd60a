package tablebackup

// This file is for tests, whose exports fit into memory. Package internal/backup takes the same steps with a file.

// PlanOf returns the plan for restoring the chunks of a whole export.
func PlanOf(export []*Chunk, options Options) (*Plan, error) {
	summary := NewSummary()
	for _, chunk := range export {
		if err := summary.Add(chunk); err != nil {
			return nil, err
		}
	}
	return summary.Plan(options)
}

// Requests lists the requests that restore an export, so that a test can interrupt a restore between any two. The first
// is Plan.Begin, the last is Plan.Publish, and each of the others writes one chunk.
func Requests(export []*Chunk, options Options) ([]*Chunk, error) {
	plan, err := PlanOf(export, options)
	if err != nil {
		return nil, err
	}
	requests := []*Chunk{plan.Begin()}
	for _, chunk := range export {
		request, _, err := plan.Convert(chunk)
		if err != nil {
			return nil, err
		}
		requests = append(requests, request)
	}
	return append(requests, plan.Publish()), nil
}
