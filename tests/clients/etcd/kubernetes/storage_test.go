// Package kubernetes runs every test of k8s.io/apiserver/pkg/storage/testing, each on a new store.
package kubernetes

import (
	"context"
	"testing"

	"k8s.io/apiserver/pkg/features"
	"k8s.io/apiserver/pkg/storage"
	suite "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/apiserver/pkg/util/feature"
	gates "k8s.io/component-base/featuregate/testing"
)

// TestStorage runs the tests that need no callbacks.
func TestStorage(t *testing.T) {
	for _, test := range []struct {
		name string
		run  func(context.Context, *testing.T, storage.Interface)
	}{
		{"CreateWithTTL", suite.RunTestCreateWithTTL},
		{"CreateWithKeyExist", suite.RunTestCreateWithKeyExist},
		{"Get", suite.RunTestGet},
		{"UnconditionalDelete", suite.RunTestUnconditionalDelete},
		{"ConditionalDelete", suite.RunTestConditionalDelete},
		{"DeleteWithSuggestion", suite.RunTestDeleteWithSuggestion},
		{"DeleteWithSuggestionAndConflict", suite.RunTestDeleteWithSuggestionAndConflict},
		{"DeleteWithConflict", suite.RunTestDeleteWithConflict},
		{"DeleteWithSuggestionOfDeletedObject", suite.RunTestDeleteWithSuggestionOfDeletedObject},
		{"ValidateDeletionWithSuggestion", suite.RunTestValidateDeletionWithSuggestion},
		{"ValidateDeletionWithOnlySuggestionValid", suite.RunTestValidateDeletionWithOnlySuggestionValid},
		{"PreconditionalDeleteWithSuggestion", suite.RunTestPreconditionalDeleteWithSuggestion},
		{"PreconditionalDeleteWithOnlySuggestionPass", suite.RunTestPreconditionalDeleteWithOnlySuggestionPass},
		{"GetListRecursivePrefix", suite.RunTestGetListRecursivePrefix},
		{"GuaranteedUpdateWithTTL", suite.RunTestGuaranteedUpdateWithTTL},
		{"GuaranteedUpdateWithConflict", suite.RunTestGuaranteedUpdateWithConflict},
		{"GuaranteedUpdateWithSuggestionAndConflict", suite.RunTestGuaranteedUpdateWithSuggestionAndConflict},
		{"ListPaging", suite.RunTestListPaging},
		{"NamespaceScopedList", suite.RunTestNamespaceScopedList},
		{"Watch", suite.RunTestWatch},
		{"DeleteTriggerWatch", suite.RunTestDeleteTriggerWatch},
		{"WatchFromNonZero", suite.RunTestWatchFromNonZero},
		{"DelayedWatchDelivery", suite.RunTestDelayedWatchDelivery},
		{"WatchContextCancel", suite.RunTestWatchContextCancel},
		{"WatcherTimeout", suite.RunTestWatcherTimeout},
		{"WatchDeleteEventObjectHaveLatestRV", suite.RunTestWatchDeleteEventObjectHaveLatestRV},
		{"WatchInitializationSignal", suite.RunTestWatchInitializationSignal},
		{"ClusterScopedWatch", suite.RunTestClusterScopedWatch},
		{"NamespaceScopedWatch", suite.RunTestNamespaceScopedWatch},
		{"SendInitialEventsBackwardCompatibility", suite.RunSendInitialEventsBackwardCompatibility},
		{"WatchSemantics", suite.RunWatchSemantics},
		{"WatchSemanticInitialEventsExtended", suite.RunWatchSemanticInitialEventsExtended},
		{"WatchListMatchSingle", suite.RunWatchListMatchSingle},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t.Context(), t, newFixture(t)) })
	}
}

func TestCreate(t *testing.T) {
	f := newFixture(t)
	suite.RunTestCreate(t.Context(), t, f, f.checkKey)
}

func TestList(t *testing.T) {
	f := newFixture(t)
	suite.RunTestList(t.Context(), t, f, f.compact, false, f.lists)
}

func TestConsistentList(t *testing.T) {
	f := newFixture(t)
	suite.RunTestConsistentList(t.Context(), t, f, f.raiseRevision, false, true, false)
}

func TestGetListNonRecursive(t *testing.T) {
	f := newFixture(t)
	suite.RunTestGetListNonRecursive(t.Context(), t, f.raiseRevision, f)
}

func TestListContinuation(t *testing.T) {
	withoutBackgroundReads(t)
	f := newFixture(t)
	suite.RunTestListContinuation(t.Context(), t, f, f.checkCalls)
}

func TestListPaginationRareObject(t *testing.T) {
	withoutBackgroundReads(t)
	f := newFixture(t)
	suite.RunTestListPaginationRareObject(t.Context(), t, f, f.checkCalls)
}

func TestListContinuationWithFilter(t *testing.T) {
	withoutBackgroundReads(t)
	f := newFixture(t)
	suite.RunTestListContinuationWithFilter(t.Context(), t, f, f.checkCalls)
}

func TestListInconsistentContinuation(t *testing.T) {
	f := newFixture(t)
	suite.RunTestListInconsistentContinuation(t.Context(), t, f, f.compact)
}

func TestListResourceVersionMatch(t *testing.T) {
	suite.RunTestListResourceVersionMatch(t.Context(), t, newFixture(t))
}

func TestGuaranteedUpdate(t *testing.T) {
	f := newFixture(t)
	suite.RunTestGuaranteedUpdate(t.Context(), t, f, f.checkKey)
}

func TestGuaranteedUpdateChecksStoredData(t *testing.T) {
	suite.RunTestGuaranteedUpdateChecksStoredData(t.Context(), t, newFixture(t))
}

func TestTransformationFailure(t *testing.T) {
	suite.RunTestTransformationFailure(t.Context(), t, newFixture(t))
}

func TestStats(t *testing.T) {
	f := newFixture(t)
	f.SetKeysFunc(f.keys)
	suite.RunTestStats(t.Context(), t, f, f.codec, f.prefixer, true)
}

func TestCompactRevision(t *testing.T) {
	f := newFixture(t)
	suite.RunTestCompactRevision(t.Context(), t, f, f.raiseRevision, f.compact)
}

func TestWatchFromZero(t *testing.T) {
	f := newFixture(t)
	suite.RunTestWatchFromZero(t.Context(), t, f, f.compact)
}

func TestWatchError(t *testing.T) {
	suite.RunTestWatchError(t.Context(), t, newFixture(t))
}

func TestWatchWithUnsafeDelete(t *testing.T) {
	gates.SetFeatureGateDuringTest(t, feature.DefaultFeatureGate, features.AllowUnsafeMalformedObjectDeletion, true)
	suite.RunTestWatchWithUnsafeDelete(t.Context(), t, newFixture(t))
}

func TestProgressNotify(t *testing.T) {
	f := newFixture(t)
	suite.RunOptionalTestProgressNotify(t.Context(), t, f, f.raiseRevision)
}

func TestWatchDispatchBookmarkEvents(t *testing.T) {
	f := newFixture(t)
	suite.RunTestWatchDispatchBookmarkEvents(t.Context(), t, f.cached(t), true)
}

func TestOptionalWatchBookmarksWithCorrectResourceVersion(t *testing.T) {
	f := newFixture(t)
	suite.RunTestOptionalWatchBookmarksWithCorrectResourceVersion(t.Context(), t, f.cached(t))
}

func TestWatchErrorIsBlockingFurtherEvents(t *testing.T) {
	suite.RunWatchErrorIsBlockingFurtherEvents(t.Context(), t, newFixture(t))
}

// withoutBackgroundReads stops the compactor's read, which a test would count as a page.
func withoutBackgroundReads(t *testing.T) {
	gates.SetFeatureGateDuringTest(t, feature.DefaultFeatureGate, features.ListFromCacheSnapshot, false)
}
