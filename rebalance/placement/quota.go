package placement

// quota is the allowed load of a node: its exact share, rounded down (lo) and up (hi).
type quota struct {
	lo, hi int32
	share  float64
}

// claim holds the inputs that determine one node's quota.
type claim struct {
	weight int64
	limit  int64 // the maximum load of the node
	zone   int32
}

// computeQuotas divides total among the claims by weight, using water-filling. All nodes have the same
// level (load per unit of weight), except that no node or zone exceeds its limit. The excess raises the
// level of the others. The level is an exact fraction, so equal claims get equal quotas and a
// whole-number share has lo == hi.
func computeQuotas(total int64, claims []claim, zoneLimits []int64) []quota {
	out := make([]quota, len(claims))
	zones := make([][]int32, len(zoneLimits))
	for i, c := range claims {
		zones[c.zone] = append(zones[c.zone], int32(i))
	}
	full := make([]bool, len(zoneLimits))
	openClaims := make([]int32, 0, len(claims))
	for {
		// Removing full zones only raises the level, so a full zone stays full in later rounds.
		openClaims = openClaims[:0]
		for z, members := range zones {
			if !full[z] {
				openClaims = append(openClaims, members...)
			}
		}
		amount, weight := waterFill(max(total, 0), claims, openClaims, out)
		anyZoneFilled := false
		for z, limit := range zoneLimits {
			if !full[z] && exceedsZoneLimit(claims, zones[z], amount, weight, limit) {
				waterFill(limit, claims, zones[z], out)
				full[z] = true
				anyZoneFilled = true
				total -= limit
			}
		}
		if !anyZoneFilled {
			return out
		}
	}
}

// waterFill divides total among a subset of the claims, ignoring zones, and writes their quotas to out.
// It returns the final level as the fraction amount/weight.
func waterFill(total int64, claims []claim, subset []int32, out []quota) (amount, weight int64) {
	amount = total
	for _, i := range subset {
		weight += claims[i].weight
	}
	capped := make([]bool, len(subset))
	for again := true; again; {
		again = false
		levelAmount, levelWeight := amount, weight // fixed for one sweep
		for k, i := range subset {
			if c := &claims[i]; !capped[k] && c.weight*levelAmount > c.limit*levelWeight {
				capped[k] = true
				again = true
				amount -= c.limit
				weight -= c.weight
			}
		}
	}
	for k, i := range subset {
		c := &claims[i]
		if capped[k] {
			out[i] = quota{lo: toInt32(c.limit), hi: toInt32(c.limit), share: float64(c.limit)}
			continue
		}
		scaledShare := c.weight * amount
		q := quota{lo: toInt32(scaledShare / weight), share: float64(scaledShare) / float64(weight)}
		q.hi = q.lo
		if scaledShare%weight != 0 {
			q.hi++
		}
		out[i] = q
	}
	return amount, weight
}

// exceedsZoneLimit reports whether the members of a zone exceed its limit when each is filled to the
// level amount/weight, or to its own limit if that is lower.
func exceedsZoneLimit(claims []claim, members []int32, amount, weight, limit int64) bool {
	var cappedLoad, uncappedLoad int64 // uncappedLoad is in units of 1/weight
	for _, i := range members {
		if c := &claims[i]; weight == 0 || c.weight*amount > c.limit*weight {
			cappedLoad += c.limit
		} else {
			uncappedLoad += c.weight * amount
		}
	}
	if weight == 0 { // Every member is at its own limit.
		return cappedLoad > limit
	}
	return (uncappedLoad+weight-1)/weight > limit-cappedLoad
}
