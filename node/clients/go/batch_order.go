package annulus

const (
	// entryItems is the number of writes that can share a log entry of the store.
	entryItems = 32
	// orderedItems is the number of consecutive items that are reordered together.
	orderedItems = 1 << 16
)

// startOrder returns the indexes of the items in the order in which they start. The partitions take turns with up to entryItems each, so that
// these share a log entry. The items of one partition keep their order, because the store writes sorted keys faster.
//
// The first items are not reordered. Only a few of them run at once, so one unavailable partition would delay all others.
func startOrder(items []BatchItem, partitions int) []int {
	order := make([]int, 0, len(items))
	for len(order) < len(items) && (len(order) < maxRunning || partitions <= 1) {
		order = append(order, len(order))
	}
	for len(order) < len(items) {
		queues, end := make([][]int, partitions), min(len(order)+orderedItems, len(items))
		for index := len(order); index < end; index++ {
			partition := partitionOf(items[index].key, partitions)
			queues[partition] = append(queues[partition], index)
		}
		for len(order) < end {
			for partition, queue := range queues {
				count := min(len(queue), entryItems)
				order, queues[partition] = append(order, queue[:count]...), queue[count:]
			}
		}
	}
	return order
}

// sharingPartitions returns the number of partitions, or 0 unless the client sends batches to their leaders.
func (s *servers) sharingPartitions() int {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.ring == nil || !s.ring.hasBatches {
		return 0
	}
	return len(s.ring.replicas)
}
