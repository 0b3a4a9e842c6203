package topology

// CollectionsLevel is the feature level from which keys may hold Redis lists, sets and sorted sets.
// Earlier releases would treat them as strings.
const CollectionsLevel = 7
