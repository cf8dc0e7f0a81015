/**
 * Experiments for `quorate bench`, which measures protocols in virtual time, as local processes,
 * over SSH, on Slurm or on Kubernetes.
 *
 * An experiment file passes its {@link defineSystem | systems} and the settings to sweep to
 * {@link defineExperiment}, and exports the result as its default.
 *
 * @packageDocumentation
 */
export {
  defineExperiment,
  defineSystem,
  type Experiment,
  type System
} from "./harness/experiment.ts"
