"""What a backend must do: its models, their scenarios, and the check of a history.

scenario            the language in which a test is one line of text
capabilities        what a backend declares about itself
linearizability     the check of a history, and what it needs from a model
profiles            the choice of a model for a backend

tasks               the model of a store of pending and dead tasks
claims              the model of such a store whose workers claim their tasks
delivery            the model of a queue with leases
task_scenarios, claim_scenarios, delivery_scenarios
                    the scenarios of those three models

variants            the variation of the arguments that a scenario leaves open
own_ids             the task that a key stands for, in a store that chooses its ids
records             the difference between what a read has shown and what it may show
"""
