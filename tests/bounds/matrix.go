// Multiplies kinds by shapes, and chooses the cells of a run.

package main

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"time"
)

// loadShape is the way in which a client is careless.
type loadShape string

const (
	largeValues  loadShape = "large-values"
	manyKeys     loadShape = "many-keys"
	manyAtOnce   loadShape = "many-at-once"
	slowReader   loadShape = "slow-reader"
	cancellation loadShape = "cancellation"

	largeRecords   loadShape = "large-records"
	uncached       loadShape = "uncached"
	endingTogether loadShape = "ending-together"
)

// comparedShapes are those from which the samples for etcd and ZooKeeper are drawn.
var comparedShapes = []loadShape{largeValues, manyKeys, manyAtOnce, slowReader, cancellation}

var runtimes = []string{"compact", "spread"}

// ciCells covers each protocol, and each shape that needs little data.
var ciCells = []string{
	"dns/SRV:many-at-once",
	"etcd/KV/Range:large-values",
	"etcd/KV/Range:cancellation",
	"etcd/KV/Txn:many-keys",
	"etcd/Watch/Watch:large-values",
	"json/native/Kv/Range:slow-reader",
	"native/Kv/Range:slow-reader",
	"native/Locks/Acquire:many-at-once",
	"native/Sessions/Close:ending-together",
	"zookeeper/GET_DATA:large-values",
}

// shapedLoad is the work of one careless client.
type shapedLoad struct {
	kind  string
	shape loadShape
	load  carelessLoad
}

// matrixCell has one careless client, or in a combination several at once.
type matrixCell []shapedLoad

func (cell matrixCell) name() string {
	var names []string
	for _, part := range cell {
		names = append(names, part.kind+":"+string(part.shape))
	}
	return strings.Join(names, " + ")
}

// runtime returns the arrangement of threads for the cell. The next seed gives it the other one.
func (cell matrixCell) runtime() string {
	return cmp.Or(*fixedRuntime, runtimes[(uint64(crc32.ChecksumIEEE([]byte(cell.name())))+*seed)%2])
}

func (cell matrixCell) spoils() bool { return cell[0].load.traits().spoils }

// publishedWait is the time for which the cell's heavy requests may hold up other writes.
func (cell matrixCell) publishedWait() (wait time.Duration) {
	for _, part := range cell {
		wait += part.load.traits().heaviest.publishedWait()
	}
	return wait
}

// cells returns a cell for each shape that applies to the kind.
func (g loadGenerator) cells(kind string) (cells []matrixCell) {
	add := func(shape loadShape, suits func(loadTraits) bool, candidates ...carelessLoad) {
		for _, load := range candidates {
			if load != nil && suits(load.traits()) {
				cells = append(cells, matrixCell{{kind, shape, load}})
				return
			}
		}
	}
	always := func(loadTraits) bool { return true }

	add(manyAtOnce, always, g.ordinary)
	add(largeValues, always, g.large)
	add(manyKeys, always, g.many)
	add(slowReader, func(t loadTraits) bool { return t.largeReplies }, g.large, g.many, g.ordinary)
	add(cancellation, func(t loadTraits) bool { return !t.completes }, g.many, g.large, g.ordinary)
	add(largeRecords, always, g.records)
	add(uncached, always, g.records)
	add(endingTogether, always, g.ending)
	return cells
}

func chooseCells(kinds kindTable) ([]matrixCell, error) {
	filter, err := regexp.Compile(*only)
	if err != nil {
		return nil, err
	}
	var cells []matrixCell
	for _, kind := range slices.Sorted(maps.Keys(kinds)) {
		cells = append(cells, kinds[kind].cells(kind)...)
	}

	if strings.Contains(*only, " + ") {
		return namedCombination(cells)
	}

	random := rand.New(rand.NewPCG(*seed, 0))
	if cells, err = sampleCells(cells, random); err != nil {
		return nil, err
	}
	cells = slices.DeleteFunc(cells, func(cell matrixCell) bool { return !filter.MatchString(cell.name()) })
	if len(cells) == 0 {
		return nil, errors.New("no cell matches --only")
	}

	byRuntime := func(a, b matrixCell) int { return cmp.Compare(a.runtime(), b.runtime()) }
	combined := combine(cells, random)
	// Cells that spoil their cluster come last, so that the shared data is stored less often.
	spoiling := slices.DeleteFunc(slices.Clone(cells), func(cell matrixCell) bool { return !cell.spoils() })
	cells = append(slices.DeleteFunc(cells, matrixCell.spoils), spoiling...)
	slices.SortStableFunc(cells, byRuntime)
	// Short batches let a run with a time limit reach both arrangements.
	for batch := range slices.Chunk(combined, 50) {
		slices.SortStableFunc(batch, byRuntime)
	}
	return append(cells, combined...), nil
}

func sampleCells(cells []matrixCell, random *rand.Rand) ([]matrixCell, error) {
	if !isOarlock() {
		*sample = *server
	}
	switch *sample {
	case "":
		return cells, nil
	case "ci":
		cells = slices.DeleteFunc(cells, func(cell matrixCell) bool { return !slices.Contains(ciCells, cell.name()) })
		if len(cells) != len(ciCells) {
			return nil, errors.New("ciCells names a cell that does not exist")
		}
		return cells, nil
	case "etcd", "zookeeper":
		cells = slices.DeleteFunc(cells, func(cell matrixCell) bool {
			if !slices.Contains(comparedShapes, cell[0].shape) {
				return true
			}
			// etcd 3.6 has no RangeStream, and the ZooKeeper servers have no users for SASL.
			kind := cell[0].kind
			return !strings.HasPrefix(kind, *sample+"/") || kind == "etcd/KV/RangeStream" || kind == "zookeeper/SASL"
		})
		random.Shuffle(len(cells), func(a, b int) { cells[a], cells[b] = cells[b], cells[a] })
		return cells[:map[string]int{"etcd": 20, "zookeeper": 10}[*sample]], nil
	}
	return nil, errors.New("--sample must be ci, etcd or zookeeper")
}

// combine draws cells of three clients. Each client's shape is drawn first, because most cells have small requests.
func combine(cells []matrixCell, random *rand.Rand) (combined []matrixCell) {
	byShape := map[loadShape][]shapedLoad{}
	for _, cell := range cells {
		if !cell.spoils() {
			byShape[cell[0].shape] = append(byShape[cell[0].shape], cell[0])
		}
	}
	shapes := slices.Sorted(maps.Keys(byShape))
	draw := func() shapedLoad {
		loads := byShape[shapes[random.IntN(len(shapes))]]
		return loads[random.IntN(len(loads))]
	}
	for len(shapes) > 0 && len(combined) < *combinations {
		combined = append(combined, matrixCell{draw(), draw(), draw()})
	}
	return combined
}

// namedCombination returns the combination whose name is the value of --only.
func namedCombination(cells []matrixCell) ([]matrixCell, error) {
	var combined matrixCell
	for name := range strings.SplitSeq(*only, " + ") {
		index := slices.IndexFunc(cells, func(cell matrixCell) bool { return cell.name() == name })
		if index < 0 {
			return nil, fmt.Errorf("there is no cell %q", name)
		}
		combined = append(combined, cells[index]...)
	}
	return []matrixCell{combined}, nil
}

func printCells(kinds kindTable, cells []matrixCell) {
	for _, cell := range cells {
		if wait := cell.publishedWait(); wait > 0 {
			fmt.Printf("%s has the published bound: %d ms more\n", cell.name(), wait.Milliseconds())
		} else {
			fmt.Println(cell.name())
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(kinds)) {
		if reason := kinds[kind].leftOut; reason != "" && *only == "" && *sample == "" {
			fmt.Printf("%s is left out: %s\n", kind, reason)
		}
	}
}
