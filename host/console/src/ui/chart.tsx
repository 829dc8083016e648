/** A chart over the history. Its legend shows the latest values, or those under the pointer. */

import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { type Maybe, clock } from "../lib/format";
import type { Point } from "../model/monitor";
import { Card } from "./parts";

/** These are legible on the light and on the dark background. */
export const COLOURS = ["#6672e8", "#12a594", "#e08a1e", "#c45fd0", "#3b9fe0", "#8b9a2b"];
export const RED = "#e5534b";
const [AXIS, GRID] = ["#7c8598", "#7c859826"];
const HEIGHT = 150;
const SHORTEST_SECONDS = 20;

export interface Series<P = Point> {
  label: string;
  colour: string;
  isFilled?: boolean;
  value: (point: P) => Maybe;
}

interface Props<P> {
  title: string;
  history: P[];
  series: Series<P>[];
  format: (value: Maybe) => string;
  /** The least height of the scale. */
  floor?: number;
  isBytes?: boolean;
}

/** The values without a neighbour, which no line would show. */
function isolated(plot: uPlot, series: number): number[] {
  const values = [...plot.data[series]!];
  return [...values.keys()].filter((at) => values[at] != null && values[at - 1] == null && values[at + 1] == null);
}

function timeSpan({ data: [times] }: uPlot): uPlot.Range.MinMax {
  const last = times[times.length - 1] ?? Date.now() / 1000;
  return [Math.min(times[0] ?? last, last - SHORTEST_SECONDS), last];
}

function optionsOf<P>(
  { series, format, floor = 1, isBytes }: Props<P>,
  onPoint: (place: Maybe) => void,
): uPlot.Options {
  const axis = { stroke: AXIS, font: `11px ${getComputedStyle(document.body).fontFamily}`, ticks: { show: false } };
  const steps = isBytes && { incrs: Array.from({ length: 60 }, (_, power) => 2 ** power) };
  const line = ({ colour, isFilled }: Series<P>): uPlot.Series => ({
    stroke: colour,
    fill: isFilled ? `${colour}1c` : undefined,
    width: 1.75,
    points: { show: false, filter: isolated, size: 5, fill: colour },
  });
  return {
    width: 0,
    height: HEIGHT,
    padding: [8, 30, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false } },
    scales: {
      x: { range: timeSpan },
      y: { range: (_, _least, most) => [0, Math.max(floor, 1.15 * (most ?? 0))] },
    },
    axes: [
      {
        ...axis,
        size: 26,
        space: 70,
        incrs: [5, 10, 15, 30, 60, 120, 180, 300, 600, 900, 1800],
        grid: { show: false },
        values: (_, ticks) => ticks.map((tick) => clock(tick * 1000)),
      },
      {
        ...axis,
        size: 66,
        space: 32,
        ...steps,
        grid: { stroke: GRID, width: 1 },
        values: (_, ticks) => ticks.map(format),
      },
    ],
    // The first series is drawn last, above the others.
    series: [{}, ...series.map(line).reverse()],
    hooks: { setCursor: [(plot) => onPoint(plot.cursor.idx)] },
  };
}

export function Chart<P extends { at: number }>(props: Props<P>) {
  const { title, history, series, format } = props;
  const [pointed, setPointed] = useState<Maybe>(null);
  const frame = useRef<HTMLDivElement>(null);
  const plotRef = useRef<uPlot | null>(null);
  const latestRef = useRef(props);
  useLayoutEffect(() => {
    latestRef.current = props;
  });
  const labels = series.map(({ label }) => label).join();
  useEffect(() => {
    const options = { ...optionsOf(latestRef.current, setPointed), width: frame.current!.clientWidth };
    const made = (plotRef.current = new uPlot(
      options,
      [[], ...latestRef.current.series.map(() => [])],
      frame.current!,
    ));
    const resize = new ResizeObserver(([entry]) => made.setSize({ width: entry!.contentRect.width, height: HEIGHT }));
    resize.observe(frame.current!);
    return () => {
      resize.disconnect();
      made.destroy();
    };
  }, [labels]);
  useEffect(() => {
    const lines = latestRef.current.series.map(({ value }) => history.map((point) => value(point) ?? null));
    plotRef.current?.setData([history.map(({ at }) => at / 1000), ...lines.reverse()]);
  }, [history, labels]);
  const point = history[pointed ?? history.length - 1];
  const legend = series.map(({ label, colour, value }) => (
    <span class="legend" key={label}>
      <i style={{ background: colour }} />
      {label} <b>{format(point && value(point))}</b>
    </span>
  ));
  return (
    <Card title={title} actions={legend}>
      <div class="chart" ref={frame} role="img" aria-label={`${title} over time`} />
    </Card>
  );
}
