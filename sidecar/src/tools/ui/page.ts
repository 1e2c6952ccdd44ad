import chartScript from "uplot/dist/uPlot.iife.min.js" with { type: "text" };
import chartStyle from "uplot/dist/uPlot.min.css" with { type: "text" };
import html from "./page.html" with { type: "text" };

/** The page with its chart library. Import this file on demand: jest can't import text. */
export const page: string = html.replace(
  "<!-- uPlot -->",
  () => `<style>${chartStyle}</style><script>${chartScript}</script>`,
);
