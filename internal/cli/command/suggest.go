package command

// ClosestName returns the name that is most similar to typed. It returns "" unless more than half of their
// letters match in order. The errors for an unknown command, flag or setting use it for their "did you
// mean" hint.
func ClosestName(typed string, names []string) string {
	best, score := "", 0.5
	for _, n := range names {
		if s := similarity(typed, n); s > score {
			best, score = n, s
		}
	}
	return best
}

// similarity returns the share of the letters of a and b that match in order.
func similarity(a, b string) float64 {
	return 2 * float64(commonSubsequenceLen(a, b)) / float64(len(a)+len(b))
}

// commonSubsequenceLen returns the length of the longest common subsequence of a and b. It keeps one row
// of the usual table.
func commonSubsequenceLen(a, b string) int {
	row := make([]int, len(b)+1)
	for i := range len(a) {
		diagonal := 0
		for j := range len(b) {
			above := row[j+1]
			if a[i] == b[j] {
				row[j+1] = diagonal + 1
			} else {
				row[j+1] = max(above, row[j])
			}
			diagonal = above
		}
	}
	return row[len(b)]
}
