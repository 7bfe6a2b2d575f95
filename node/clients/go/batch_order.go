package annulus

import "slices"

const (
	// entryItems is the number of writes that can share a log entry of the store.
	entryItems = 32
	// groupedItems is the number of consecutive items that are grouped at once.
	groupedItems = 1 << 16
	// minRunningToGroup keeps items of many partitions running. With fewer, one unavailable partition could stop the whole batch.
	minRunningToGroup = 16 * entryItems
)

// itemOrder decides which item of a batch starts next. While many items run, the partitions take turns with up to entryItems each, so that
// these share a log entry. Otherwise the items start in the caller's order.
type itemOrder struct {
	items      []BatchItem
	partitions int
	// waiting has the indexes of the items that have not started.
	waiting []int
	// considered is the number of waiting items that were part of the last grouping.
	considered int
	isGrouped  bool
}

func newItemOrder(items []BatchItem, partitions int) itemOrder {
	waiting := make([]int, len(items))
	for index := range waiting {
		waiting[index] = index
	}
	return itemOrder{items: items, partitions: partitions, waiting: waiting}
}

// take removes the next item, and returns its index.
func (o *itemOrder) take() int {
	index := o.waiting[0]
	o.waiting, o.considered = o.waiting[1:], max(o.considered-1, 0)
	return index
}

// adapt reorders the waiting items for this number of running ones.
func (o *itemOrder) adapt(running int) {
	switch {
	case running < minRunningToGroup && o.isGrouped:
		o.isGrouped = false
		slices.Sort(o.waiting[:o.considered])
	case running >= minRunningToGroup && o.considered == 0 && o.partitions > 1 && len(o.waiting) > 0:
		o.isGrouped, o.considered = true, min(groupedItems, len(o.waiting))
		o.group(o.waiting[:o.considered])
	}
}

// group reorders indexes in place. The items of one partition keep their order, because the store writes sorted keys faster.
func (o *itemOrder) group(indexes []int) {
	queues := make([][]int, o.partitions)
	for _, index := range indexes {
		partition := partitionOf(o.items[index].key, o.partitions)
		queues[partition] = append(queues[partition], index)
	}
	for len(indexes) > 0 {
		for partition, queue := range queues {
			count := copy(indexes, queue[:min(len(queue), entryItems)])
			indexes, queues[partition] = indexes[count:], queue[count:]
		}
	}
}

// partitions returns the number of partitions whose leaders the client knows.
func (s *servers) partitions() int {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.ring == nil {
		return 0
	}
	return len(s.ring.replicas)
}
